"""The custodian's PostgreSQL servers and its bucket with versioning, in the sequences that have them."""

import os
import shutil
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from p2pledger.home.settings_editor import store_setting
from tests.generated.maintenance.consortium import reserve_port
from tests.generated.maintenance.gateway import FOLDER
from tests.generated.maintenance.processes import succeed
from tests.support.postgres import PostgresServer
from tests.support.s3 import BUCKET, serving_versions

SCHEMAS = ("p2pledger_custodian", "p2pledger_gateway")


class SharedStores(ExitStack):
    """A primary with a synchronous standby, behind one address and with a verified certificate, and the bucket."""

    def move_into(self, world):
        """Start the servers, and move the stopped custodian and its gateway there, as the guides describe."""
        custodian = world.consortium.custodian
        self.s3 = self.enter_context(serving_versions(Path.cwd()))
        os.environ.update(self.s3.credentials, AWS_EC2_METADATA_DISABLED="true")
        self.s3.upload(custodian.home / "vault", BUCKET, "city")
        shutil.rmtree(custodian.home / "vault")
        custodian.set("vault", "store", value=f"s3://{BUCKET}/city")
        custodian.set("vault", "s3_endpoint", value=self.s3.endpoint)
        self.primary = self.enter_context(PostgresServer.create(reserve_port()))
        self.install_certificate(days=90)
        self.primary.configure(ssl_cert_file="tls.pem", ssl_key_file="tls.pem", ssl="on")
        self.add_standby()
        for schema, file in zip(SCHEMAS, (custodian.home / "config.toml", FOLDER / "gateway.toml"), strict=True):
            server = self.primary.new_schema(schema)
            store_setting(file, ["store", "url"], f"{server.url}?sslmode=verify-full&sslrootcert={Path.cwd()}/ca.pem")
            store_setting(file, ["store", "password_file"], str(server.password_file))
        custodian.succeed("store", "move")
        succeed("store", "move", "--gateway", FOLDER)
        for member in (custodian, world.consortium.holder):
            member.set("vault", "auto_erase", value=True)

    def add_standby(self):
        self.standby = self.enter_context(self.primary.standby(reserve_port()))

    def fail_over(self):
        """Lose the primary, and promote the stopped standby at its address."""
        self.standby.take_over(self.primary)
        self.primary = self.standby
        self.install_certificate(days=90)
        self.add_standby()

    def install_certificate(self, days):
        """Give the primary a certificate that clients trust, and that ends in so many days."""
        key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
        name, period = x509.Name.from_rfc4514_string("CN=database"), (now - timedelta(90), now + timedelta(days))
        draft = (
            x509.CertificateBuilder(name, name, key.public_key(), 1)
            .not_valid_before(period[0])
            .not_valid_after(period[1])
        )
        draft = draft.add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]), False)
        pem, plain = serialization.Encoding.PEM, serialization.NoEncryption()
        public = draft.sign(key, hashes.SHA256()).public_bytes(pem)
        Path("ca.pem").write_bytes(public)
        self.primary.put_file("tls.pem", public + key.private_bytes(pem, serialization.PrivateFormat.PKCS8, plain))
        self.primary.configure()
