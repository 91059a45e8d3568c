"""The settings of an object store, from the variables and files that the ``aws`` command reads.

obstore reads most ``AWS_...`` variables itself, but does not strip blanks from them or ignore empty
ones, and it does not read AWS profiles. So the endpoint, the region, the certificates and the
credentials are passed to it explicitly.

Rules:
    - A variable overrides the same setting of the profile. An empty variable counts as unset,
      because Docker Compose and CI systems pass unset variables on as empty ones.
    - Blanks around a value are dropped, such as the newline of a Kubernetes secret.
    - Any other malformed value is refused, with an error that names the setting. Otherwise obstore
      would panic at the first request.
    - No error shows a value, because it may be a secret.
"""

from __future__ import annotations

import configparser
import os
import re
from collections.abc import Callable, Mapping
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

from dynamokv.errors import UsageError

CREDENTIALS_TTL: Final = timedelta(minutes=5)
"""How long obstore uses credentials from boto3, which renews them 15 minutes before they expire."""

_ENDPOINTS: Final = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
_ID, _SECRET, _TOKEN = "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"
_WEB_IDENTITY: Final = "AWS_WEB_IDENTITY_TOKEN_FILE"
_CONTAINER: Final = ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI")

_FETCHED: Final = (
    "role_arn",
    "sso_session",
    "sso_start_url",
    "login_session",
    "credential_process",
)
"""If a profile has one of these settings, its credentials have to be fetched. boto3 does that."""

_URL: Final = re.compile(
    r"https?://([\w-]+(\.[\w-]+)*\.?|\[[0-9a-f:]+\])(:(?P<port>\d+))?(/[\w./~-]*)?", re.I | re.A
)
_REGION: Final = re.compile(r"[\w.-]+", re.ASCII)
_KEY: Final = re.compile(r"""(?!["'].*["']$)[ -~]+""")  # printable ASCII that is not in quotes
_PORT_MAX: Final = 65_535


def store_options(bucket: str) -> dict[str, Any]:
    """The keyword arguments of obstore's ``S3Store`` for this bucket. Raises ``UsageError``."""
    profile = AwsProfile()
    region = profile.setting(("AWS_REGION", "AWS_DEFAULT_REGION"), "region", _checked_region)
    options: dict[str, Any] = {"region": region or "us-east-1"}
    options |= _endpoint(profile, bucket, options["region"])
    pem = profile.setting(("AWS_CA_BUNDLE",), "ca_bundle", _certificates_in)
    options["client_options"] = {"root_certificate": pem} if pem else {}
    if provider := _credentials(profile):
        return options | {"credential_provider": provider}
    return options | _role_options(profile)


class AwsProfile:
    """The profile that ``AWS_PROFILE`` names, or else the default one, which need not exist.

    Attributes:
        values: its settings in ``~/.aws/config`` and ``~/.aws/credentials``. A setting in a nested
            ``s3`` block overrides the general one.
    """

    def __init__(self) -> None:
        chosen_by = next(filter(_variable, ("AWS_PROFILE", "AWS_DEFAULT_PROFILE")), None)
        self.name = _variable(chosen_by) if chosen_by else "default"
        config = _sections("AWS_CONFIG_FILE", "~/.aws/config")
        credentials = _sections("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")
        found = [
            config.get("default") if self.name == "default" else None,
            config.get(f"profile {self.name}"),
            credentials.get(self.name),
        ]
        if self.name != "default" and found == [None] * len(found):
            raise UsageError(
                f"{chosen_by} names the profile {self.name!r}, which neither ~/.aws/config nor "
                "~/.aws/credentials of this user has: correct the name, or unset the variable"
            )
        self.values = {key: it for section in found for key, it in (section or {}).items()}
        # An ``s3`` block may stand in the profile, and in the ``services`` section that it names.
        services = config.get(f"services {self.values.get('services')}")
        for section in (dict(self.values), services):
            for line in (section or {}).get("s3", "").splitlines():
                key, _, value = line.partition("=")
                self.values[key.strip()] = value.strip()

    def setting(
        self, variables: tuple[str, ...], key: str, check: Callable[[str, str], str]
    ) -> str:
        """The first of the variables that is set, or else the profile's ``key``; or ``""``.
        ``check`` takes the setting's name and its value, and returns the result."""
        if variable := next(filter(_variable, variables), None):
            return check(variable, _variable(variable))
        value = self.values.get(key)
        return check(f"{key} of the AWS profile {self.name!r}", value) if value else ""


def _variable(name: str) -> str:
    return os.environ.get(name, "").strip()


def _is_true(name: str) -> bool:
    return _variable(name).lower() in ("true", "1", "on", "yes", "y")


def _sections(variable: str, default: str) -> Mapping[str, Mapping[str, str]]:
    """The sections of a file of AWS profiles; empty if this user cannot open the file."""
    path = os.path.expanduser(_variable(variable) or default)  # noqa: PTH111 (it never raises)
    parser = configparser.RawConfigParser(strict=False)
    try:
        parser.read(path, encoding="utf-8-sig")
    except configparser.Error, UnicodeError:
        raise UsageError(
            f"{path} is no valid file of AWS profiles: correct it, or name another in {variable}"
        ) from None
    return {" ".join(it.replace('"', "").split()): dict(parser[it]) for it in parser.sections()}


def _endpoint(profile: AwsProfile, bucket: str, region: str) -> dict[str, Any]:
    url = profile.setting(_ENDPOINTS, "endpoint_url", _checked_url)
    is_virtual = _is_true("AWS_VIRTUAL_HOSTED_STYLE_REQUEST")
    is_virtual = is_virtual or profile.values.get("addressing_style") == "virtual"
    if not url and not any(it in os.environ for it in _ENDPOINTS):
        return {"virtual_hosted_style_request": is_virtual}
    # If an endpoint variable is set but empty, obstore would use it. So pass it AWS's own endpoint.
    scheme, _, rest = (url or f"https://s3.{region}.amazonaws.com").partition("://")
    if is_virtual and not rest.startswith(f"{bucket}."):
        rest = f"{bucket}.{rest}"  # obstore would send requests that name no bucket
    url = f"{scheme.lower()}://{rest}"
    return {"aws_endpoint_url_s3": url, "virtual_hosted_style_request": is_virtual}


def _credentials(profile: AwsProfile) -> Callable[[], Any] | None:
    """A function that returns the credentials; None if obstore has to get those of an IAM role."""
    if _variable(_ID) or _variable(_SECRET):
        keys = [_variable(it) and _checked_key(it, _variable(it)) for it in (_ID, _SECRET, _TOKEN)]
    elif _variable(_WEB_IDENTITY):
        return None
    elif fetched := next(filter(profile.values.get, _FETCHED), None):
        return _fetched_credentials(profile.name, fetched)
    else:
        keys = [profile.setting((), it.lower(), _checked_key) for it in (_ID, _SECRET, _TOKEN)]
    key_id, secret, token = keys
    if bool(key_id) != bool(secret):
        present, missing = (_ID, _SECRET) if key_id else (_SECRET, _ID)
        raise UsageError(f"{present} is set, but {missing} is not: set both, or neither")
    found = {"access_key_id": key_id, "secret_access_key": secret, "token": token or None}
    return (lambda: found | {"expires_at": None}) if key_id else None


def _fetched_credentials(profile: str, setting: str) -> Callable[[], Any]:
    try:
        from boto3 import Session
        from obstore.auth.boto3 import Boto3CredentialProvider
    except ImportError:
        raise UsageError(
            f"the AWS profile {profile!r} has {setting}, which needs the package boto3: pip "
            f"install boto3, or set {_ID}, {_SECRET} and {_TOKEN}"
        ) from None
    try:
        provider = Boto3CredentialProvider(Session(profile_name=profile), ttl=CREDENTIALS_TTL)
        provider()
    except Exception as error:  # boto3 raises its own errors, and built-in ones
        raise UsageError(
            f"the AWS profile {profile!r} gives no credentials ({type(error).__name__}): log in "
            f"again, or correct its {setting}"
        ) from error
    return provider


def _role_options(profile: AwsProfile) -> dict[str, Any]:
    """The options with which obstore asks for the credentials of an IAM role."""
    if _is_true("AWS_SKIP_SIGNATURE"):
        return {}
    for name in (_ID, _SECRET, _WEB_IDENTITY, *_CONTAINER):
        if name in os.environ and not _variable(name):
            raise UsageError(f"{name} is empty: give it a value, or unset it to use an IAM role")
    if any(map(_variable, (_WEB_IDENTITY, *_CONTAINER))):
        return {}
    if _is_true("AWS_EC2_METADATA_DISABLED"):
        raise UsageError(
            f"there are no credentials, and AWS_EC2_METADATA_DISABLED is set: set {_ID} and "
            f"{_SECRET}, or AWS_PROFILE"
        )
    variables = "AWS_METADATA_ENDPOINT", "AWS_EC2_METADATA_SERVICE_ENDPOINT"
    url = profile.setting(variables, "ec2_metadata_service_endpoint", _checked_url)
    return {"metadata_endpoint": url} if url else {}


def _checked_url(name: str, url: str) -> str:
    found = _URL.fullmatch(url)
    if not found or int(found["port"] or 0) > _PORT_MAX:
        raise UsageError(
            f"{name} must be a URL without blanks or quotes, such as https://HOST:PORT or "
            "http://HOST:PORT"
        )
    return url.rstrip("/")


def _checked_region(name: str, region: str) -> str:
    if not _REGION.fullmatch(region):
        raise UsageError(f"{name} must be a region without blanks or quotes, such as eu-west-1")
    return region


def _checked_key(name: str, key: str) -> str:
    if not _KEY.fullmatch(key):
        raise UsageError(f"{name} is in quotes, or has a character that no key has: remove them")
    return key


def _certificates_in(name: str, path: str) -> str:
    try:
        pem = Path(path).expanduser().read_text("ascii", errors="ignore")
    except (OSError, RuntimeError) as error:
        raise UsageError(f"{name} must name a readable file of certificates: {error}") from None
    if "-----BEGIN CERTIFICATE-----" not in pem:
        raise UsageError(f"{name} must name a file of certificates in PEM, and {path} has none")
    return pem
