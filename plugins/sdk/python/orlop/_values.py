"""Kubernetes' text formats: quantities, durations, timestamps and JSON."""

import json
import re
from datetime import UTC, datetime, timedelta
from decimal import Decimal

from ._errors import Error

_NUMBER = r"(?:[0-9]+\.?[0-9]*|\.[0-9]+)"
_POWERS_OF_TEN = {"n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800}
# Keeps the patterns below fast on any annotation.
_MAX_LENGTH = 64


def parse_quantity(quantity: str | float) -> Decimal:
    """Converts a quantity such as `500m` or `2Gi` to base units: cores or bytes."""
    text = str(quantity)
    pattern = rf"([+-]?{_NUMBER})(?:([KMGTPE])i|[eE]([+-]?[0-9][0-9]?)|([numkMGTPE]?))"
    if len(text) > _MAX_LENGTH or not (match := re.fullmatch(pattern, text)):
        raise Error(f'invalid quantity "{text[:_MAX_LENGTH]}"')

    number, binary, exponent, suffix = match.groups()
    if binary:
        return Decimal(number) * (1024 << 10 * "KMGTPE".index(binary))
    return Decimal(number) * Decimal(10) ** (int(exponent) if exponent else _POWERS_OF_TEN[suffix])


def parse_duration(text: str) -> timedelta:
    """Parses a duration such as `1h30m`. The units are `ms`, `s`, `m`, `h`, `d` and `w`."""
    part = rf"({_NUMBER})(ms|[smhdw])"
    if not 0 < len(text) <= _MAX_LENGTH or re.sub(part, "", text):
        raise Error(f'invalid duration "{text[:_MAX_LENGTH]}"')
    return timedelta(seconds=sum(float(number) * _SECONDS[unit] for number, unit in re.findall(part, text)))


def parse_time(text: str) -> datetime:
    """Parses an ISO 8601 timestamp. The default time zone is UTC."""
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        raise Error(f'invalid timestamp "{text[:_MAX_LENGTH]}"') from None
    return time if time.tzinfo else time.replace(tzinfo=UTC)


def format_time(time: datetime) -> str:
    """Formats a time as the API does: `2026-01-01T00:00:00Z`."""
    return time.astimezone(UTC).isoformat(timespec="seconds").replace("+00:00", "Z")


def _convert(value: object) -> object:
    if isinstance(value, datetime):
        return format_time(value)
    if isinstance(value, Decimal):
        return int(value) if value == int(value) else float(value)
    raise TypeError(f"a value of type {type(value).__name__} cannot be converted to JSON")


_encoder = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_convert)


def to_json(value: object) -> bytes:
    return _encoder.encode(value).encode()
