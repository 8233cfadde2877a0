"""Run a policy's hooks on an access, and record which policies must be asked again. `judge` decides which ones run."""

from collections.abc import Container, Sequence

from p2pledger import contracts
from p2pledger.contracts.interpreter import Aborted
from p2pledger.health import state_keys
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.access.policy_notes import PolicyVerdict
from p2pledger.health.consent import restrictions
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.deployed import calls, catalogue
from p2pledger.health.deployed.catalogue import Deployment
from p2pledger.health.identity import directory
from p2pledger.health.identity.personal_groups import personal_among
from p2pledger.health.policies import named_purposes
from p2pledger.health.policies.conditions import Condition
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Value, decode_cached
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Bytes32
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView, Values

RETIRED = "the template has been retired"
ANY_NUMBER = 2**32 - 1
"""How many records a policy sees in a request that fixes no list of records, such as a lease."""
_NO_SCOPE, _NO_CONSENT = bytes(32), bytes(16)


class PolicyResult(Record, frozen=True):
    """The state value of what policies said about an access. It is deleted with the access."""

    holding: tuple[tuple[str, Bytes32], ...]
    """The name and program of each consortium-wide policy whose `holds` runs again before every release."""
    refusal: PolicyVerdict | None = None
    """For the reader, who cannot read the patient's log."""


def decode_result(data: bytes | None) -> PolicyResult:
    """Decode the state value under `state_keys.policy_result`."""
    return PolicyResult(()) if data is None else decode_cached(PolicyResult, data, limits.STATE_VALUE_BYTES_MAX)


def result_of(access_id: bytes, state: Values) -> PolicyResult:
    """Return what policies said about an access."""
    return decode_result(state.get(state_keys.policy_result(access_id)))


class Policy(Value, frozen=True):
    """A consortium-wide policy, or a template with a patient's settings."""

    name: str
    deployment: Deployment
    settings: tuple[int, ...] = ()

    def run(
        self, hooks: Sequence[str], access: contracts.Access, state: Values, writes: dict[bytes, bytes | None]
    ) -> PolicyVerdict:
        """Run these hooks, and add their writes to `writes` if all agree. A fault is a refusal like any other."""
        name, deployment = self.name, self.deployment
        if deployment.status == "retired":
            return PolicyVerdict(name, deployment.version, RETIRED)
        program = catalogue.program_of(deployment.program, state)
        readings = self._readings(access, program.words, state)
        run, *others = runs = [calls.run_of(name, state) for _ in readings]
        try:
            for reading, own in zip(readings, runs, strict=True):
                for hook in hooks:
                    if hook in program.hooks:
                        program.hooks[hook](own, reading, *self.settings)
        except Aborted as aborted:
            return PolicyVerdict(name, deployment.version, program.reasons[aborted.reason])
        for other in others:
            run.add_missing(other)
        if run.writes:
            writes.update(calls.writes_of(name, run, state))
        return PolicyVerdict(name, deployment.version)

    def _readings(self, access: contracts.Access, words: Container[str], state: Values) -> list[contracts.Access]:
        """Return the forms of an access to which the hooks must agree. They differ only in their purpose."""
        purpose = named_purposes.as_named(access.purpose, words)
        if purpose == access.purpose or not restrictions.is_in_effect(state):
            return [access]
        named = access._replace(purpose=purpose)
        return [access, named] if named_purposes.is_literal(self.name, self.deployment.program, state) else [named]


def load(condition: Condition, state: Values) -> Policy:
    """Return the template of a stored condition."""
    return Policy(condition.template, deployed(condition.template, state), condition.settings)


def deployed(name: str, state: Values) -> Deployment:
    """Return a deployment that the state refers to."""
    found = catalogue.deployment_of(name, state)
    assert found is not None, "a deployment is never deleted"
    return found


@remembered
def in_force(_: None, state: StateView) -> tuple[Policy, ...]:
    """Return the consortium-wide policies, sorted by name."""
    return tuple(Policy(name, deployed(name, state)) for name in catalogue.policies(state))


class Question(Value, frozen=True):
    """An access request with its signers, at a certain time."""

    request: AccessRequest
    author: AccountKey
    time_ms: int
    cosigners: Sequence[AccountKey] = ()
    patient: directory.Identity | None = None
    """The patient's entry in the directory, if the caller has loaded it already."""

    def as_access(self, consent_id: bytes | None, state: StateView) -> contracts.Access:
        """Describe a staff member's request, which the consents allow, to a policy."""
        reader = access_contracts.reader_of(self.request, self.author, self.time_ms, state)
        assert not isinstance(reader, Code), "the consents allow only known readers"
        return self._described(reader, consent_id, state)

    def as_proxy_access(self, state: StateView) -> contracts.Access:
        """Describe a proxy's request to a policy. A proxy has no roles and no organisation, even if they are staff."""
        reader = access_contracts.reader_of(self.request, self.author, self.time_ms, state)
        if isinstance(reader, Code):
            identity = directory.identity_by_key(self.author, state)
            assert identity is not None, "only a registered identity is a proxy"
            reader = Reader(identity.did, identity.organisation, (), (), may_break_glass=False)
        return self._described(reader, None, state)._replace(organisation=contracts.Id(bytes(16)), roles=())

    def _described(self, reader: Reader, consent_id: bytes | None, state: StateView) -> contracts.Access:
        request = self.request
        return contracts.Access(
            contracts.Id(request.pid),
            contracts.Id(reader.did),
            contracts.Id(reader.organisation),
            tuple(sorted(set(reader.roles))),
            self._cosigner_roles(reader, state) if self.cosigners else (),
            request.purpose,
            ANY_NUMBER if request.scope_commit == _NO_SCOPE else request.n_records,
            bool(request.labels),
            contracts.Id(consent_id or _NO_CONSENT),
            self.time_ms,
        )

    def _cosigner_roles(self, reader: Reader, state: StateView) -> tuple[str, ...]:
        """Return the roles of the colleagues who cosigned. The reader's own second device is not a colleague."""
        own, roles = set(personal_among(reader.groups, reader.organisation)), set[str]()
        for key in self.cosigners:
            other = access_contracts.reader_of(self.request, key, self.time_ms, state)
            if not isinstance(other, Code) and other.did != reader.did and own.isdisjoint(other.groups):
                roles.update(other.roles)
        return tuple(sorted(roles))
