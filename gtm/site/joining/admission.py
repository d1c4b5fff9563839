# SPDX-License-Identifier: Apache-2.0
"""The inviter's checks of a joiner. They change nothing until all have passed, and then only the roster."""

import hmac
import secrets
import time
from collections.abc import Sequence
from dataclasses import dataclass

import grpc.aio
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_der_public_key

from gtm import __version__
from gtm.identity.ca.authority import Authority
from gtm.renewal.signer.roster import Member, MemberState, Roster
from gtm.renewal.signer.roster_files import read_roster, update_roster
from gtm.renewal.signer.server import merge_other_rosters
from gtm.site import SiteError, access
from gtm.site.identities import control_identities
from gtm.site.joining import reachability
from gtm.site.joining.channel import CONNECT_TIMEOUT_S, Channel
from gtm.site.joining.invitation import Invitation, check_claim, check_clock, invited_member
from gtm.site.joining.invitation_files import locked_invitations
from gtm.site.joining.protocol import (
    CHALLENGE_PURPOSE,
    MAX_HELLO_BYTES,
    Answer,
    Challenge,
    Claim,
    Enrolled,
    Hello,
    Welcome,
)
from gtm.site.joining.token import secret_hash
from gtm.site.layout import Layout
from gtm.site.rotation.ca import require_no_rotation
from gtm.site.rotation.sealing import seal
from gtm.takeover.membership import EtcdMembershipClient

_CLAIM_TIMEOUT_S = 180.0


@dataclass(frozen=True, slots=True)
class Admission:
    """A joiner that holds the key in its record."""

    invitation: Invitation
    member: Member
    enrolled: Enrolled


async def admit(channel: Channel, layout: Layout, etcd_version: str) -> Admission:
    """Check the joiner, record its claim and issue its certificates. Raises GtmError."""
    hello = await channel.receive(Hello, timeout_s=CONNECT_TIMEOUT_S, max_bytes=MAX_HELLO_BYTES)
    received_at_s = time.time()
    invitation, roster = _find_invitation(layout, hello.secret), signer_roster(layout)
    member = invited_member(invitation, roster, channel.peer, received_at_s)
    check_clock(hello.now_s, received_at_s)
    channel.send(Welcome(member, roster, __version__, etcd_version))

    claim = await channel.receive(Claim, timeout_s=_CLAIM_TIMEOUT_S)
    check_claim(member, claim.sealing_key)
    await _require_private_key(channel, claim.sealing_key)
    if member.state is MemberState.INVITED:
        await reachability.dial_back(member, claim.sealing_key)
    failed = reachability.needed_endpoints(member, roster).keys() & claim.dial_errors.keys()
    down = await reachability.dial_all(failed)
    voting_urls = await read_voting_urls(layout) if down and member.role.is_voter else ()
    for warning in reachability.evaluate_outbound(member, roster, claim.dial_errors, down, voting_urls):
        channel.report(f"warning: {warning}")

    await merge_other_rosters(layout.signer)  # Another control VM may just have cancelled the invitation.
    require_no_rotation(layout)
    return _enrol(layout, _find_invitation(layout, hello.secret), channel.peer, claim)


def signer_roster(layout: Layout) -> Roster:
    if (roster := read_roster(layout.signer)) is None:
        raise SiteError("only a control VM can invite; `gtm site list` shows the roles")
    return roster


async def read_voting_urls(layout: Layout) -> set[str]:
    """Return the peer URLs of the etcd members that have a vote. Raises SiteError."""
    try:
        async with access.root_etcd_channel(layout) as etcd:
            return {url for url, has_vote in (await EtcdMembershipClient(etcd).voters()).items() if has_vote}
    except grpc.aio.AioRpcError as error:
        raise SiteError(
            f"the inviter's etcd member does not respond ({error.details()}); check gtm-etcd.service "
            "there, and repeat the command"
        ) from error


def _find_invitation(layout: Layout, secret: bytes) -> Invitation:
    with locked_invitations(layout.signer) as files:
        for invitation in files.read():
            if hmac.compare_digest(invitation.secret_hash, secret_hash(secret)):
                return invitation
    raise SiteError(
        "this token was used, has expired, or was replaced by a newer one; run `gtm site invite` again"
    )


async def _require_private_key(channel: Channel, sealing_key: bytes) -> None:
    nonce = secrets.token_bytes(32)
    try:
        channel.send(Challenge(seal(sealing_key, nonce, CHALLENGE_PURPOSE)))
    except ValueError as error:
        raise SiteError("the joiner sent an invalid public key") from error
    if not hmac.compare_digest((await channel.receive(Answer, timeout_s=_CLAIM_TIMEOUT_S)).nonce, nonce):
        raise SiteError("this machine does not have the key that claims the token")


def _enrol(layout: Layout, invitation: Invitation, source: str, claim: Claim) -> Admission:
    """Repeats the checks under the roster's lock, because another claim or a removal may come first."""
    ca = Authority.open(layout.control_ca)
    keys = [_public_key(der) for der in claim.process_keys]
    chains = _certify(layout, ca, invitation.member, keys)

    def record_claim(roster: Roster) -> Roster:
        member = invited_member(invitation, roster, source, time.time())
        check_claim(member, claim.sealing_key)
        if member.state is MemberState.INVITED:
            leaves = tuple(x509.load_pem_x509_certificate(pem).public_bytes(Encoding.PEM) for pem in chains)
            claimed = member.updated(
                state=MemberState.JOINING, certificates=leaves, hpke_public_key=claim.sealing_key
            )
            return roster.with_records(claimed)
        if [x509.load_pem_x509_certificate(pem).public_key() for pem in member.certificates] != keys:
            raise SiteError(
                f"the keys of {member.name} have changed since its first attempt. Run `gtm site leave` "
                "there, and invite it again with --replace"
            )
        return roster

    roster = update_roster(layout.signer, record_claim)
    member = invited_member(invitation, roster, source, time.time())
    return Admission(invitation, member, Enrolled(chains, ca.bundle().pem(), roster))


def _certify(
    layout: Layout, ca: Authority, member: Member, keys: Sequence[ec.EllipticCurvePublicKey]
) -> list[bytes]:
    """The invitation decides every name in the certificates."""
    requests = control_identities(layout, member, ca.trust_domain)
    if len(keys) != len(requests):
        raise SiteError(f"a {member.role} VM needs {len(requests)} keys, and {member.name} sent {len(keys)}")
    return [
        ca.certify(
            key,
            request.spiffe_id,
            common_name=request.common_name,
            dns_names=request.dns_names,
            ip_addresses=request.ip_addresses,
            ttl_s=request.ttl_s,
        )
        for key, request in zip(keys, requests, strict=True)
    ]


def _public_key(der: bytes) -> ec.EllipticCurvePublicKey:
    try:
        key = load_der_public_key(der)
    except (ValueError, UnsupportedAlgorithm) as error:
        raise SiteError("the joiner sent an invalid public key") from error
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise SiteError("the joiner sent a key that is not a P-256 key")
    return key
