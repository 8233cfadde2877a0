# Every target sets itself up: only Python >= 3.14 and make are needed.
PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
PY     := $(BIN)/python
WORKERS ?= 2
SEEDS ?= 3000
CORES ?= $(shell nproc)
SIM_LONG = $(PY) -m p2pledger sim run --jobs $(CORES)
# Each commit has seeds of its own, far above those that tests name.
FIRST ?= $(shell printf '1%d000' 0x$$(git rev-parse --short=7 HEAD))
SIM_RELEASE = $(SIM_LONG) --journal build/sim-release-$(FIRST).jsonl
SCENARIO ?= standard
HOURS ?= 1
MINUTES ?= 2
IN_FIREFOX ?= first_visit.py or patient.py or guardians.py or lies.py or breaks_the_glass or doctor_command
SOURCES := p2pledger tests bench $(wildcard examples) docs packages native web
# tests/processes/browser imports Playwright, which only `make test-pages` installs.
PYTEST = $(PY) -m pytest -q tests --ignore=tests/processes/browser
# By file where tests share fixtures; one by one where they are long and independent.
BY_FILE = -n $(WORKERS) --dist loadfile
BY_TEST = -n $(WORKERS) --dist worksteal
APT_INSTALL = bash tests/processes/system/apt-install
NEW_ENOUGH = import sys; sys.exit(0 if sys.version_info >= (3, 14) else "Python 3.14 or newer is needed, this is " + sys.version.split()[0] + "; $(1)")
SINCE ?= main
COVER ?= tests
EXTENDED := applications simulate-all peer-checks protocol-experiment mutants model-short model test-pages privacy every-setting gateway-faults reference-hospital two-machines guides gateway-peers renewals orders observers long-processes exhaustive test-package first-step rolling-upgrade released-programs \
	bench-guard bench-cometbft test-remote test-containers consent-reference fuzz chaos soak mutation coverage docs

# Tests start thousands of processes: each would compile the whole package anew.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: fuzz-python collect exhaustive test-package package-tools applications remote test-remote test-containers help help-all docs reference demo gateway test test-fast test-full test-slice slices java test-extended check format coverage bench-guard bench-cometbft mutants-changed lint types imports unit consent-reference process first-step rolling-upgrade released-programs renewals orders observers chaos simulate simulate-all soak fuzz sim-long sim-release peer-checks protocol-experiment model model-short test-system privacy gateway-faults reference-hospital two-machines guides gateway-figures gateway-peers mutants mutation bench bench-pairs native packages pages lint-pages lint-rust-go lint-shell npm-package system-tools test-pages screenshots requirements clean

DAILY := demo gateway format test test-fast test-full test-system simulate pages reference docs bench
DESCRIBE = sed -E 's/:.*\#\# /\t/' | expand -t 20

help:  ## list the targets of daily work
	@for target in $(DAILY) help-all; do grep -hE "^$$target:.*##" $(MAKEFILE_LIST); done | $(DESCRIBE)

help-all: help  ## list the other targets too
	@echo
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | grep -v $(patsubst %,-e '^%:',$(DAILY) help-all) | $(DESCRIBE) | sort

$(VENV)/.runtime: requirements/runtime.txt
	@$(PYTHON) -c '$(call NEW_ENOUGH,set PYTHON=/path/to/python3.14)'
	@test -x $(PY) || $(PYTHON) -m venv $(VENV)
	@$(PY) -c '$(call NEW_ENOUGH,run `make clean` to replace $(VENV))'
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/runtime.txt
	@echo "$(CURDIR)" > $$($(PY) -c 'import sysconfig; print(sysconfig.get_path("purelib"))')/p2pledger-checkout.pth
	@printf '#!/bin/sh\nexec "$(CURDIR)/$(PY)" -m p2pledger "$$@"\n' > $(BIN)/p2pledger && chmod +x $(BIN)/p2pledger
	@touch $@

# pytest finds the simulator's plugin by an entry point, which a checkout lacks because it is not an installed package.
$(VENV)/.plugin: | $(VENV)/.runtime
	@d=$$($(PY) -c 'import sysconfig; print(sysconfig.get_path("purelib"))')/p2pledger_checkout-0.dist-info && mkdir -p "$$d" && \
		printf 'Metadata-Version: 2.1\nName: p2pledger-checkout\nVersion: 0\n' > "$$d/METADATA" && \
		printf '[pytest11]\np2pledger.sim.pytest_plugin = p2pledger.sim.pytest_plugin\n' > "$$d/entry_points.txt"
	@touch $@

# Only saves time, so whatever is missing for it stops nothing; `make native` says what it was.
$(VENV)/.native: $(VENV)/.runtime requirements/native.txt native/Cargo.toml $(wildcard native/src/*.rs)
	@if command -v cargo >/dev/null; then $(MAKE) --silent native >/dev/null 2>&1 || true; fi
	@touch $@

native: $(VENV)/.runtime  ## build the optional Rust extension; tiers 2 to 4 and the benchmarks do so if Rust is installed
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/native.txt
	PATH="$(CURDIR)/$(BIN):$$PATH" $(PY) -m pip install --quiet --disable-pip-version-check --no-build-isolation --no-deps --force-reinstall ./native
	$(PY) native/check_pins.py
	@touch $(VENV)/.native

# What tier 1 needs. It does not wait for a first build of the Rust extension, but keeps an existing one up to date.
# Most of the installed modules are never imported, so pip does not compile them.
# The file lists every dependency; `--no-deps` lets requirements/overrides.in hold.
$(VENV)/.tools: $(VENV)/.runtime requirements/dev.txt | $(VENV)/.plugin $(wildcard $(VENV)/.native)
	$(PY) -m pip install --quiet --disable-pip-version-check --no-compile --require-hashes --no-deps -r requirements/dev.txt
	@touch $@

$(VENV)/.dev: $(VENV)/.tools $(VENV)/.native
	@touch $@

$(VENV)/.model: $(VENV)/.runtime requirements/model.txt
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/model.txt
	@touch $@

demo: $(VENV)/.runtime $(VENV)/.plugin $(if $(filter --pages,$(DEMO_ARGS)),pages)  ## start four real nodes, share sample records, and attack them
	@$(PY) -m p2pledger demo $(DEMO_ARGS)

$(VENV)/.pages: $(VENV)/.runtime requirements/pages.txt
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/pages.txt
	@touch $@

pages: $(VENV)/.pages  ## build the portal from web/ into the package; Node.js is not needed
	$(PY) web/build.py

lint-pages: $(VENV)/.pages  ## build the portal and check its types; ESLint and Prettier on new files
	$(PY) web/build.py --with-tests || $(PY) web/build.py --with-tests  # A second attempt, in case a download failed.
	$(PY) -m tests.lint javascript
	$(PY) web/check.py types

lint-rust-go: $(VENV)/.runtime  ## clippy, rustfmt, go vet and gofmt on new files; needs Rust and Go
	@! command -v rustup >/dev/null || { cargo clippy -V && rustfmt -V; } >/dev/null 2>&1 || rustup component add clippy rustfmt
	$(PY) -m tests.lint rust go || $(PY) -m tests.lint rust go  # A second attempt, in case a download failed.

lint-shell: $(VENV)/.runtime  ## ShellCheck on new scripts
	@command -v shellcheck >/dev/null || $(APT_INSTALL) shellcheck
	$(PY) -m tests.lint shell

npm-package: $(VENV)/.pages  ## dist/p2pledger-VERSION.tgz, the TypeScript client for `npm install`; Node.js is not needed
	$(PY) web/build.py --with-tests
	$(PY) web/pack.py dist

screenshots: $(VENV)/.dev pages  ## take the pictures in docs/images from a running portal; needs Chromium
	$(PY) -m tests.processes.browser.screenshots

test-pages: $(VENV)/.pages $(VENV)/.dev build/peers/.npm  ## the portal's types and tests, then Chromium and Firefox with real nodes
	@(command -v chromium || command -v google-chrome) >/dev/null && (command -v firefox-esr || command -v firefox) >/dev/null || \
		{ echo "install both browsers: apt-get install chromium firefox-esr" >&2; exit 1; }
	$(PY) web/build.py --with-tests
	$(PY) web/check.py
	$(PY) -m pytest -q tests/processes/browser
	PAGES_BROWSER=firefox $(PY) -m pytest -q --timeout 900 tests/processes/browser -k "$(IN_FIREFOX)"

$(VENV)/.docs: $(VENV)/.dev requirements/docs.txt
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/docs.txt
	@touch $@

reference: $(VENV)/.tools  ## regenerate docs/reference from the code
	$(PY) -m docs.generate

docs: $(VENV)/.docs reference  ## build the manual as a site with search, in build/site; fails on a broken link
	$(BIN)/sphinx-build --quiet --fail-on-warning --fresh-env --conf-dir docs --doctree-dir build/doctrees . build/site
	@echo "Open build/site/index.html"

$(VENV)/.gateway: $(VENV)/.runtime requirements/gateway.txt
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/gateway.txt
	@touch $@

gateway: $(VENV)/.gateway  ## a hospital's FHIR server behind the gateway, with requests to try
	@$(PY) -m p2pledger gateway try $(GATEWAY_ARGS)

test: lint types imports test-fast  ## tier 1, before every commit: lint, types, import rules and the fast tests

# Importing the tests compiles them. CI does that on its second core while mypy runs.
collect: $(VENV)/.dev
	$(PYTEST) --collect-only -q -m smoke

test-fast: $(VENV)/.tools  ## the fast tests alone; lists the slowest, which may need the `slow` marker
	$(PYTEST) $(BY_FILE) --tier fast --durations 10

test-full: $(VENV)/.dev  ## tier 2: the slow tests, the simulator and real node processes; does not repeat tier 1
	$(PYTEST) $(BY_FILE) --tier full

test-system: $(VENV)/.dev  ## tier 3: the tests that need root or Debian packages; installs them, and never skips
	$(MAKE) --no-print-directory --jobs 3 --output-sync system-tools lint-pages lint-rust-go
	$(MAKE) --no-print-directory lint-shell
	$(PYTEST) --tier system --durations 10

system-tools:
	bash tests/processes/system/install

test-extended: $(VENV)/.dev  ## tier 4, for a schedule and before a release: takes hours and needs root
	bash tests/processes/system/install
	$(APT_INSTALL) firefox-esr haproxy
	$(MAKE) --keep-going $(EXTENDED)

ifndef SLICE
test-slice: $(VENV)/.dev  ## one slice of tier 4: SLICE=NAME, or else the one that CI runs for this commit
	@commit=$$(git rev-parse HEAD) && slice=$$($(PY) -m tests.support.tiers $$commit) && \
		$(MAKE) --no-print-directory test-slice SLICE=$$slice
else
test-slice: $(VENV)/.dev $(if $(filter model-%,$(SLICE)),java $(VENV)/.model) $(if $(filter package-%,$(SLICE)),package-tools)
	@echo "Extended tier, slice $(SLICE). To run it again: make test-slice SLICE=$(SLICE)"
	$(PYTEST) $(if $(filter releases-% package-%,$(SLICE)),$(BY_FILE),$(BY_TEST)) --slice $(SLICE)
endif

slices: $(VENV)/.dev  ## list the slices of tier 4
	@$(PY) -m tests.support.tiers

java:
	@command -v java >/dev/null || $(APT_INSTALL) default-jre-headless

check: test test-full  ## tiers 1 and 2, which need only Python

coverage: $(VENV)/.dev  ## branch coverage of the in-process tests (COVER=PATH for some), with a report in build/coverage
	$(BIN)/coverage run -m pytest -q $(COVER) --ignore=tests/processes/browser --timeout 1800 -m "not (process or system or extended or long)"
	$(BIN)/coverage html --directory build/coverage
	$(BIN)/coverage report

format: $(VENV)/.tools  ## sort imports and format the Python code
	$(BIN)/ruff check --select I --fix $(SOURCES)
	$(BIN)/ruff format $(SOURCES)

lint: $(VENV)/.tools  ## ruff
	$(BIN)/ruff check $(SOURCES)
	$(BIN)/ruff format --check $(SOURCES)

types: $(VENV)/.tools  ## mypy --strict
	$(BIN)/mypy

imports: $(VENV)/.tools  ## the import rules of docs/architecture.md
	$(BIN)/lint-imports

unit: $(VENV)/.dev  ## the fast and slow tests that run in one process, without the simulator
	$(PYTEST) $(BY_FILE) --ignore=tests/simulation -m "not (process or system or extended)"

consent-reference: $(VENV)/.dev  ## 100,000 random histories of consents, judged by the evaluator and by its reference
	CONSENT_CASES=100000 $(PY) -m pytest -q --timeout 3600 tests/unit/health/consent/test_consent_histories.py tests/unit/health/consent/test_evaluator.py::test_decide_agrees_with_the_reference

simulate: $(VENV)/.dev  ## the simulator, with a sample of each large campaign
	$(PY) -m pytest -n $(WORKERS) -q tests/simulation -m "not long"

simulate-all: $(VENV)/.dev  ## the simulator with all seeds; also checks that the campaigns reached every listed situation
	$(PY) -m pytest -n $(WORKERS) -q tests/simulation

sim-long: $(VENV)/.runtime  ## the long simulation, all cores, resumable: 100 million messages, 100,000 Twins scenarios
	@mkdir -p build/sim-long
	$(SIM_LONG) --layer core --nodes 4 --seeds 40000 --messages 60000000 --journal build/sim-long/core-4.jsonl
	$(SIM_LONG) --layer core --nodes 7 --seeds 20000 --messages 50000000 --journal build/sim-long/core-7.jsonl
	$(SIM_LONG) --layer twins --nodes 4 --seeds 100000 --journal build/sim-long/twins-4.jsonl
	$(SIM_LONG) --nodes 4 --seeds $(SEEDS) --journal build/sim-long/engine-4.jsonl
	$(SIM_LONG) --nodes 7 --seeds $(SEEDS) --journal build/sim-long/engine-7.jsonl

sim-release: $(VENV)/.runtime  ## a plain `sim run`, the README's command, and 1,000 new seeds of each workload; takes hours, resumable
	@mkdir -p build
	$(SIM_RELEASE)
	$(SIM_RELEASE) --nodes 7 --byzantine 2 --seeds 1000 --profile nasty
	for workload in registers hospital upgrade restrictions restrictions-upgrade clinic leases; do \
		$(SIM_RELEASE) --first $(FIRST) --seeds 1000 --workload $$workload || exit; done
	$(SIM_RELEASE) --first $(FIRST) --seeds 1000 --workload edge-cases --profile calm
	$(SIM_RELEASE) --first $(FIRST) --seeds 1000 --profile lies

peer-checks: $(VENV)/.dev  ## remove each check of a peer's message in turn, and write tests/defects/peer_checks/README.md
	$(PY) -m tests.defects.peer_checks

protocol-experiment: $(VENV)/.dev $(VENV)/.bench  ## the guide "Change the protocol", word for word
	$(PY) -m pytest -q tests/simulation --group experiment

$(VENV)/.fuzz: $(VENV)/.dev requirements/fuzz.txt
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/fuzz.txt
	@touch $@

fuzz-python: $(VENV)/.runtime
	@$(PY) -c 'import sys; sys.exit(0 if sys.version_info < (3, 15) else "Atheris has no build for Python 3.15; run `make clean`, and then `make fuzz PYTHON=python3.14`")'

fuzz: fuzz-python $(VENV)/.fuzz  ## coverage-guided fuzzing of everything that parses outside input, HOURS=1; needs x86-64
	$(PY) -m tests.generated.fuzz --minutes $$(($(HOURS) * 60))

process: $(VENV)/.dev  ## real node processes over TLS: kills, restarts, cut links
	$(PYTEST) $(BY_FILE) -m "process and not extended"

bench-guard: $(VENV)/.dev  ## CPU cost per transaction and per key release, as ratios; needs a quiet machine
	$(PYTEST) --group bench-guard

bench-cometbft: $(VENV)/.dev  ## the CometBFT baseline of the benchmark builds and commits; needs Go
	$(PYTEST) --group cometbft

first-step: $(VENV)/.dev  ## nodes of release 0.1.0 itself adopt protocol version 2 under load, while one stays behind
	released=$$(mktemp -d) && trap "rm -rf $$released" EXIT && git archive 199cfdd p2pledger | tar -x -C $$released && \
	RELEASED=$$released $(PY) -m pytest -q tests/processes/node/test_first_step.py

rolling-upgrade: $(VENV)/.dev  ## upgrade a consortium of the previous release under load, and run examples/ against it; needs the Git history
	$(PYTEST) --group upgrade

released-programs: $(VENV)/.dev  ## the programs of every release since 0.2.0 against today's nodes; needs the Git history
	$(PYTEST) $(BY_FILE) --group releases

renewals: $(VENV)/.dev  ## every member's disk is replaced in turn, with real processes
	$(PYTEST) --group renewals

orders: $(VENV)/.dev  ## seeded sequences of maintenance procedures with real commands: the short run, then the long one
	$(PYTEST) -s --group orders
	$(PYTEST) -s --group orders-long

observers: $(VENV)/.dev  ## thirty observers on one machine, a third of which freeze; members that join, move and leave
	$(PYTEST) -s --group observers

long-processes: $(VENV)/.dev  ## the tests with real nodes that take too long for every CI run
	$(PYTEST) --group processes

exhaustive: $(VENV)/.dev  ## the long tests that try every step, byte or interaction in turn, without real nodes
	$(PYTEST) $(BY_TEST) --group exhaustive

test-package: $(VENV)/.dev package-tools  ## build the Debian package, install it and run its node; needs root and Rust
	$(PYTEST) --group package

package-tools:
	$(APT_INSTALL) mount passwd systemd

chaos: $(VENV)/.dev  ## real nodes with bad networks, kills, full disks and wrong clocks, MINUTES=2 SEED=7; needs root
	$(PY) -m p2pledger chaos --minutes $(MINUTES) $(if $(SEED),--seed $(SEED))

privacy: $(VENV)/.dev  ## the long run of the gateway's generated privacy test, and the planted defects that it must find
	$(PYTEST) -s --group privacy

every-setting: $(VENV)/.dev pages  ## an objection and a block hold after each setting and flag is changed in turn
	$(PY) -m pytest -q -s --group settings tests/processes/hospital

gateway-faults: $(VENV)/.dev  ## two gateways behind a balancer, while each part of a hospital fails; needs haproxy
	$(PYTEST) --group hospital

reference-hospital: $(VENV)/.dev pages build/peers/jpa/classpath  ## the whole reference hospital, also on HAPI JPA with PostgreSQL; needs Java and Maven
	$(APT_INSTALL) postgresql
	$(PYTEST) --group reference

two-machines: $(VENV)/.dev  ## a hospital on two machines loses one of them and its database, under load; needs root
	$(APT_INSTALL) haproxy iproute2 mount openssl postgresql
	$(PYTEST) -s --group two-machines

guides: $(VENV)/.dev pages  ## found, set up, use, back up, restore and move a hospital, word for word from the guides; needs root
	$(APT_INSTALL) haproxy iproute2 mount openssl passwd
	$(PY) -m pytest -q tests/processes/operator_guides --group guides

build/peers/classpath: tests/peers/pom.xml $(wildcard tests/peers/src/main/java/peers/*.java)
	mkdir -p build/peers
	mvn -q -B -f tests/peers/pom.xml compile dependency:build-classpath -Dmdep.outputFile=../../$@
	@touch $@

build/peers/jpa/classpath: tests/peers/jpa/pom.xml tests/peers/jpa/src/main/java/peers/JpaServer.java
	mkdir -p build/peers/jpa
	mvn -q -B -f tests/peers/jpa/pom.xml compile dependency:build-classpath -Dmdep.outputFile=../../../$@
	@touch $@

build/peers/ips/package.json:  # HL7's profiles alone: their package depends on others that npm does not have
	mkdir -p build/peers/ips
	npm pack --silent --pack-destination build/peers hl7.fhir.uv.ips@2.0.0
	tar -xzmf build/peers/hl7.fhir.uv.ips-2.0.0.tgz -C build/peers/ips --strip-components 1

build/peers/.npm: $(wildcard tests/peers/package*.json tests/peers/*.mjs)
	mkdir -p build/peers
	cp $^ build/peers/
	npm --prefix build/peers ci --no-audit --no-fund --loglevel=error
	@touch $@

build/peers/clients/.npm: $(wildcard tests/peers/clients/package*.json tests/peers/clients/*.mjs)
	mkdir -p build/peers/clients
	cp $^ build/peers/clients/
	cd build/peers/clients && npm ci --omit=optional --legacy-peer-deps --no-audit --no-fund --loglevel=error
	@touch $@

gateway-figures: $(VENV)/.dev build/peers/jpa/classpath  ## the gateway's cost beside HAPI JPA and earlier releases, also for long, restricted and merged charts, and a replay of a hospital's day; needs Java, PostgreSQL and a quiet machine
	$(PY) -m bench.gateway.chart_costs; status=$$?; $(PY) -m bench.gateway.compare --release 0.4.0 || status=1; \
	$(PY) -m bench.gateway || status=1; $(PY) -m bench.gateway.replay --reads 300 && exit $$status

soak: $(VENV)/.dev  ## the memory of four nodes must stop growing within 2.5 million transactions; stops after HOURS=1
	$(PY) -m tests.processes.soak.run --minutes $$(($(HOURS) * 60)) $(SOAK_ARGS)

gateway-peers: $(VENV)/.dev build/peers/ips/package.json build/peers/classpath build/peers/jpa/classpath build/peers/.npm build/peers/clients/.npm  ## compare the gateway with HAPI JPA, and try other vendors' clients, validator and OAuth server; needs Java, Maven and npm
	test -x build/peers/venv/bin/python || $(PYTHON) -m venv build/peers/venv
	build/peers/venv/bin/python -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/peers.txt
	$(PYTEST) --group peers

$(VENV)/.fastapi: $(VENV)/.runtime requirements/fastapi.txt
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/fastapi.txt
	@touch $@

# An environment of their own, because pytest would load Schemathesis as a plugin in every run.
build/applications/.tools: requirements/applications.txt
	test -x build/applications/venv/bin/python || $(PYTHON) -m venv build/applications/venv
	build/applications/venv/bin/python -m pip install --quiet --disable-pip-version-check --no-compile --require-hashes -r $<
	@touch $@

applications: $(VENV)/.dev $(VENV)/.pages build/applications/.tools  ## the library, the HTTP API and the npm package on four nodes: examples, one shared key, Jupyter, Schemathesis; needs Go, curl, jq and Chromium
	$(PY) web/build.py --with-tests
	$(PY) -m pytest -q tests/processes/sdk --group applications

mutants: $(VENV)/.dev  ## every seeded defect is noticed, by its test and by simulation
	$(PYTEST) $(BY_TEST) --group mutants
	$(PY) -m tests.defects.planted.run --jobs $(WORKERS)

mutants-changed: $(VENV)/.dev  ## plant the mutants whose patch, source file or test has changed, SINCE=main
	$(PY) -m tests.defects.planted.run --jobs $(WORKERS) --cited --changed-since $(SINCE)

mutation: $(VENV)/.dev  ## which small changes of consensus/ and health/ no test notices; takes hours, and resumes if interrupted
	$(PY) -m tests.defects.systematic.run --jobs $(WORKERS) --journal build/mutation.jsonl

model: $(VENV)/.model  ## TLC on every model of the consensus protocol (tests/generated/model/README.md): half an hour, needs Java
	$(PY) -m tests.generated.model.run --workers $(WORKERS)

model-short: $(VENV)/.model $(VENV)/.dev  ## TLC on the small models and every unsafe variant: minutes, needs Java
	$(PYTEST) --group model

$(VENV)/.bench: $(VENV)/.runtime $(VENV)/.native requirements/bench.txt
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/bench.txt
	@touch $@

bench: $(VENV)/.bench  ## every goal in one run, 20 to 30 minutes on a quiet machine (SCENARIO=health: another one)
	$(PY) -m bench run $(SCENARIO) $(BENCH_ARGS)

$(VENV)/.remote: $(VENV)/.bench requirements/remote.txt
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/remote.txt
	@touch $@

remote: $(VENV)/.remote  ## install what the benchmark needs for SSH hosts and Kubernetes manifests

test-remote: $(VENV)/.remote $(VENV)/.dev  ## the benchmark across real SSH servers in network namespaces, and its Kubernetes manifests; needs root
	$(APT_INSTALL) iproute2 iptables nftables faketime libwrap0 openssh-client
	$(PYTEST) --group remote

build/tools/.containers:
	@{ command -v helm && command -v docker-compose || command -v micromamba; } >/dev/null || \
		{ echo "install helm and docker-compose, or else micromamba, which gets them from conda-forge" >&2; exit 1; }
	{ command -v helm && command -v docker-compose; } >/dev/null || \
		micromamba create --quiet --yes --prefix "$(CURDIR)/build/tools" --channel conda-forge kubernetes-helm docker-compose
	@mkdir -p build/tools && touch $@

test-containers: $(VENV)/.remote $(VENV)/.dev build/tools/.containers pages  ## validate the Helm chart and the Compose file, and run their services; needs root
	$(APT_INSTALL) iproute2 mount openssl postgresql
	PATH="$(CURDIR)/build/tools/bin:$$PATH" $(PYTEST) --group containers

bench-pairs: $(VENV)/.bench  ## short loads in turn with CometBFT (needs Go), with confidence intervals, about 40 minutes
	$(PY) -m bench run alternating $(BENCH_ARGS)

packages: $(VENV)/.dev pages  ## dist/: wheel, source and, with dpkg-deb, a Debian package; with portal and native code, so it needs Rust
	rm -rf dist
	$(PY) -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/native.txt
	PATH="$(CURDIR)/$(BIN):$$PATH:$$HOME/.cargo/bin" P2PLEDGER_PAGES_BUILT=1 P2PLEDGER_REQUIRE_NATIVE=1 $(BIN)/hatchling build -d dist
	! command -v dpkg-deb >/dev/null || packages/debian/build $(PY)

requirements:  ## pin requirements/*.in with hashes and without host names (needs uv)
	for f in runtime gateway pages package dev bench remote fuzz model peers native docs fastapi applications; do uv pip compile --universal --python-version 3.14 --override requirements/overrides.in --generate-hashes --no-strip-extras --no-emit-index-url --no-header requirements/$$f.in -o requirements/$$f.txt; done

clean:  ## remove what the targets made
	rm -rf $(VENV) .pytest_cache .mypy_cache .ruff_cache .import_linter_cache .hypothesis build dist native/target native/Cargo.lock
