"""The packed npm package, installed outside the checkout, against four real nodes and a portal that lies."""

import json
import re
import shutil
import socket
import subprocess
import sys
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from p2pledger.client.contracts import open_contract
from p2pledger.wallet.keyring import Wallet, create_wallet
from tests.processes.sdk.site import EXAMPLES, HOSPITAL, ROOT, run, running_site, without_proxies
from tests.processes.sdk.test_examples import OUTPUT
from tests.processes.sdk.typescript.relay import lying_portal
from web import build

pytestmark = [pytest.mark.process, pytest.mark.extended("applications")]

PROGRAMS = Path(__file__).with_name("typescript")
KINDS = (PROGRAMS / "kinds.py").read_text()
TOOLS = build.SOURCES / "node_modules"
STRICT = {
    "strict": True,
    "noUncheckedIndexedAccess": True,
    "exactOptionalPropertyTypes": True,
    "skipLibCheck": False,
    "target": "es2023",
    "noEmit": True,
    "allowImportingTsExtensions": True,
    "verbatimModuleSyntax": True,
}
IN_NODE = {"module": "nodenext", "lib": ["es2023"], "types": ["node"], "typeRoots": [str(TOOLS / "@types")]}
IN_BROWSER = {"module": "esnext", "moduleResolution": "bundler", "lib": ["es2023", "dom"], "types": []}


def node(*words, cwd, environ=None):
    return run([build.node()[0], *words], environ, cwd=cwd)


@pytest.fixture(scope="module")
def project(site, tmp_path_factory):
    """A new npm project with the package, the ABIs and the programs."""
    folder = tmp_path_factory.mktemp("project")
    archive = run([sys.executable, build.SOURCES / "pack.py", folder]).strip()
    (folder / "package.json").write_text('{"type": "module"}')
    node(build.node()[1], "install", archive, "--ignore-scripts", "--no-audit", "--no-fund", cwd=folder)
    site.deploy("kinds", KINDS)
    for name, form in (("beds", "ts"), ("kinds", "ts"), ("kinds", "json")):
        (folder / f"{name}.{form}").write_text(site.cli("contract", "abi", name, "--format", form))
    for program in (EXAMPLES / "with_typescript.ts", *PROGRAMS.glob("*.ts")):
        shutil.copy(program, folder)
    return folder


@pytest.fixture(scope="module")
def portal(site):
    with serving_portal(site) as address:
        yield address


@contextmanager
def serving_portal(site):
    """The address of `p2pledger portal serve`, which has no keys."""
    nodes = [f"--node={one.host}:{one.port}={one.key.hex()}" for one in site.cluster.addresses()]
    command = [sys.executable, "-m", "p2pledger", "portal", "serve", f"--genesis={site.genesis}", *nodes]
    with subprocess.Popen([*command, "--listen=127.0.0.1:0"], stderr=subprocess.PIPE, text=True) as process:
        try:
            line = process.stderr.readline()
            assert line.startswith("patients: http"), line
            yield line.split()[1]
        finally:
            process.kill()


@pytest.fixture(scope="module")
def liar(site):
    with lying_portal(site.cluster.founding, site.cluster.addresses()) as serving:
        yield serving


@pytest.fixture(scope="module")
def environ(site, portal, liar):
    return without_proxies(site.environ) | {
        "P2PLEDGER_PORTAL": portal,
        "P2PLEDGER_CHAIN": site.cluster.founding.chain.hex(),
        "RELAY": liar.url,
        "HOSPITAL_ID": site.cluster.wallet(HOSPITAL).organisation.hex(),
    }


@pytest.fixture
def check(site, project, environ):
    """Run one of the checks in checks.ts."""
    return lambda name, **more: node("checks.ts", name, 1000 + site.new_ward(), cwd=project, environ=environ | more)


def test_the_example_is_the_guides_and_prints_what_the_other_languages_do(site, project, environ):
    (shown,) = re.findall(r"```ts\n(.*?)```", (ROOT / "docs/reference/typescript.md").read_text(), re.DOTALL)
    assert (EXAMPLES / "with_typescript.ts").read_text().endswith(shown)
    assert node("with_typescript.ts", site.new_ward(), cwd=project, environ=environ) == OUTPUT


@pytest.mark.parametrize(
    ("options", "files"), [(IN_NODE, ["with_typescript.ts", "checks.ts"]), (IN_BROWSER, ["page.ts"])]
)
def test_the_types_pass_a_strict_compiler(project, options, files):
    (project / "tsconfig.json").write_text(json.dumps({"compilerOptions": STRICT | options, "files": files}))
    node(TOOLS / "@typescript/native/bin/tsc", cwd=project)


def test_the_abi_of_a_file_is_that_of_its_deployment(site, project):
    written = site.cli("contract", "abi", "kinds", "--file", PROGRAMS / "kinds.py")
    assert written == (project / "kinds.json").read_text()


@pytest.mark.parametrize("name", ["values", "mistakes", "parallel", "lookUp", "listing", "events"])
def test_with_an_honest_portal(check, name):
    check(name)


def test_many_declined_calls_lock_nobody_out(project, tmp_path, monkeypatch):
    monkeypatch.setattr("tests.processes.sdk.site.PARAMETERS", {})
    with running_site(tmp_path, 1) as limited, serving_portal(limited) as address:
        names = {"P2PLEDGER_PORTAL": address, "P2PLEDGER_CHAIN": limited.cluster.founding.chain.hex()}
        node("shortage.ts", cwd=project, environ=without_proxies(limited.environ) | names)


def test_keys_come_from_sealed_wallets_and_key_files_and_a_portal_may_be_down(site, check, tmp_path):
    create_wallet(tmp_path / "wallet", Wallet.load(site.wallet), "é x", "interactive")
    with socket.socket() as unused:  # It is bound but does not listen.
        unused.bind(("127.0.0.1", 0))
        down = f"http://127.0.0.1:{unused.getsockname()[1]}"
        key = site.home / "keys/account.key"
        check("keys", SEALED_WALLET=str(tmp_path / "wallet"), HOSPITAL_KEY=str(key), DOWN=down)


def test_rows_and_events_are_read_across_an_upgrade(site, project, check):
    async def use(ledger):
        contract = await open_contract(ledger, "upgraded")
        await contract.call("store", 1, 5, "open", ())
        return await ledger.sign(contract.operation("count", 1))

    site.deploy("upgraded", KINDS)
    old_call = site.ask(site.service.signing, use)
    second = KINDS.replace("tuple[Line, ...]\n", "tuple[Line, ...]\n    due: int = -1\n").replace("total:", "sum:")
    site.deploy("upgraded", second)
    (project / "upgraded.json").write_text(site.cli("contract", "abi", "upgraded"))
    check("upgrade", OLD_CALL=old_call.hex())


@pytest.mark.parametrize("name", ["forgedEvents", "withheldEvents", "forgedRefusal", "otherReceipt", "forgedRival"])
def test_a_lie_about_a_call_is_noticed_and_the_call_is_never_signed_again(check, liar, name):
    liar.submitted.clear()
    check(name)
    assert len(liar.submitted) == 1


@pytest.mark.parametrize("name", ["forgedRows", "forgedFeed", "oneLiar", "staleRow"])
def test_a_lie_about_rows_or_events_is_noticed(check, name):
    check(name)


def test_calls_and_feeds_go_on_after_broken_connections(check, liar):
    liar.submitted.clear()
    check("hangUps")
    assert len(liar.submitted) == 5


def test_a_page_in_chromium(site, project, environ):
    from playwright.sync_api import sync_playwright

    from tests.processes.browser import browsers

    node(TOOLS / "rolldown/bin/cli.mjs", "page.ts", "--file", "site/page.js", cwd=project)
    (project / "site/index.html").write_text('<!doctype html><script type="module" src="page.js"></script>')
    options = {"url": environ["P2PLEDGER_PORTAL"], "chain": environ["P2PLEDGER_CHAIN"], "at": HOSPITAL}
    arguments = [options | {"wallet": site.wallet.read_text()}, f"{environ['RELAY']}/forged-value", -5]
    handler = partial(SimpleHTTPRequestHandler, directory=project / "site")
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server, sync_playwright() as playwright:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            with browsers.launch(playwright, project) as browser:
                page = browser.new_page()
                page.goto(f"http://127.0.0.1:{server.server_port}/")
                said = page.evaluate("(given) => run(...given)", arguments)
        finally:
            server.shutdown()
    assert said == ["found: true", "row: 1", "page: -5", "event: Counted", "forgery noticed: true"]
