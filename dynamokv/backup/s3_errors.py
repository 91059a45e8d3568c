"""What an error of obstore means: whether a retry may help, and what to tell the user.

obstore, the library that talks to S3, gives the HTTP status and the store's error code only in the
text of its errors. That text may quote secret headers of the request. So our message repeats only
the status and the code, and the whole text stays in the exception's cause.
"""

from __future__ import annotations

import os
import re
from typing import Final

from dynamokv.backup.folders import AccessDenied, Archived
from dynamokv.errors import BackupError

_STATUS: Final = re.compile(r"status code: (\d{3})")
_CODE: Final = re.compile(r"<Code>([\w.]{1,64})</Code>")
_KEY: Final = re.compile(r'Path "(.*?)"')
_CERTIFICATE: Final = re.compile(r"InvalidCertificate\(\s*(?:Other\(\s*OtherError\(\s*)?(\w+)")
_CHECKSUM: Final = re.compile(r"content-?md5|x-amz-checksum", re.IGNORECASE)
_METADATA: Final = re.compile(r"/latest/(api/token|meta-data/)")

_BUSY_STATUSES: Final = ("408", "429", "500", "502", "503", "504")
_BUSY_CODES: Final = ("RequestTimeout", "OperationAborted", "SlowDown")

_CHECK_ALL: Final = (
    "check the bucket, the network, and the variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, "
    "AWS_REGION and AWS_ENDPOINT_URL"
)
_OTHER_REGION: Final = "the bucket is in another region; set AWS_REGION to that one"
_CURES: Final = {
    "NoSuchBucket": "create the bucket, or correct its name",
    "NoSuchKey": "the object was deleted; use another backup",
    "AccessDenied": "allow these credentials to list, get, put and delete objects there",
    "InvalidObjectState": "the object is archived; thaw it in its storage class first",
    "AuthorizationHeaderMalformed": _OTHER_REGION,
    "ExpiredToken": "the credentials have expired; renew them, with AWS_SESSION_TOKEN",
    "RequestTimeTooSkewed": "the clock of this machine is wrong; set it",
}
_KINDS: Final = {"AccessDenied": AccessDenied, "InvalidObjectState": Archived}


class InvalidObjectKey(BackupError):
    """A listing has met a key that obstore cannot represent."""


def is_busy(error: BaseException) -> bool:
    """Whether the store is throttling or failing."""
    return _found(_STATUS, error) in _BUSY_STATUSES or _found(_CODE, error) in _BUSY_CODES


def is_unanswered(error: BaseException) -> bool:
    """Whether the connection has failed, or timed out."""
    return "HTTP error" in str(error) and not _found(_CERTIFICATE, error)


def wants_checksum(error: BaseException) -> bool:
    """Whether the store has refused an upload for lack of a checksum, as Object Lock does."""
    return _found(_STATUS, error) == "400" and bool(_CHECKSUM.search(str(error)))


def explained(start: str, error: BaseException) -> BackupError:
    """The error for the user. ``start`` says what has failed."""
    if type(error).__name__ == "InvalidPathError":
        return InvalidObjectKey(
            f"{start}, because the key {_found(_KEY, error)!r} is no valid path: rename that "
            "object, or give the backups a path of their own"
        )
    if _METADATA.search(str(error)):
        return BackupError(
            f"{start}, because there are no credentials, and this machine gives none for an IAM "
            "role: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
        )
    if not (status := _found(_STATUS, error)):
        return BackupError(f"{start} {_without_status(error)}")
    code = _found(_CODE, error)
    cure = _CURES.get(code, _CHECK_ALL)
    if is_busy(error):
        cure = "the store was busy or failing for two minutes; try again later"
    elif wants_checksum(error):
        cure = (
            "the store refuses the checksum of AWS_CHECKSUM_ALGORITHM (default: sha256), and "
            "obstore cannot send Content-MD5; use a bucket without a default retention"
        )
    return _KINDS.get(code, BackupError)(f"{start} ({f'HTTP {status} {code}'.strip()}): {cure}")


def _without_status(error: BaseException) -> str:
    """The reason and the cure of an error that has no HTTP status."""
    if problem := _found(_CERTIFICATE, error):
        return (
            f"(its certificate is refused: {problem}): name the file of its authority in "
            "AWS_CA_BUNDLE. The certificate must be valid for the host of AWS_ENDPOINT_URL, and "
            "must not itself be that of an authority"
        )
    if "redirect" in str(error).lower():
        return f"(redirected): {_OTHER_REGION}"
    if is_unanswered(error):
        return f"(no answer): {_CHECK_ALL}"
    # obstore reads further variables itself, and quotes a value that it cannot parse.
    variables = {name: it for name, it in os.environ.items() if name.startswith("AWS_")}
    if suspects := [name for name, it in variables.items() if f'"{it}"' in str(error)]:
        return f"(invalid setting): correct or unset {' or '.join(suspects)}"
    return f"({type(error).__name__}): {_CHECK_ALL}"


def _found(pattern: re.Pattern[str], error: BaseException) -> str:
    found = pattern.search(str(error))
    return found[1] if found else ""
