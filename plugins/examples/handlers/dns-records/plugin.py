"""Publishes each Record as an RRset in PowerDNS. A comment on the RRset names the Record that owns it."""

from dataclasses import dataclass
from typing import Any

from orlop import Context, Error, Object, Plugin, Resource


@dataclass
class Settings:
    zone: str
    resync_seconds: int = 300

    def __post_init__(self) -> None:
        self.zone = self.zone.lower().removesuffix(".")


plugin = Plugin(config=Settings)
powerdns = plugin.endpoint("powerdns")
Record = Resource("dns.example.org/v1", "Record")


@plugin.reconcile(Record, status=True)
def publish(record: Object, ctx: Context) -> None:
    spec = record["spec"]
    suffix = f".{record.namespace}.{plugin.config.zone}"
    if not spec["name"].endswith(suffix):
        ctx.condition("Ready", False, "Forbidden", f"spec.name must end with {suffix}")
        return

    ctx.condition("Ready", None, "RequestFailed", "See the Record's Events")  # remains after an exception
    # PowerDNS omits disabled records from a filtered response, so check the whole zone before taking a name.
    rrset = find(record) or find(record, whole_zone=True)
    ctx.requeue(plugin.config.resync_seconds)
    if rrset and not owns(record, rrset):
        ctx.condition("Ready", False, "Conflict", "An RRset with this name and type has another owner")
        return

    if not rrset or rrset["ttl"] != spec["ttl"] or {r["content"] for r in rrset["records"]} != set(spec["values"]):
        records = [{"content": value, "disabled": False} for value in spec["values"]]
        comment = {"account": record.uid, "content": f"Record {record.namespace}/{record.name}"}
        change(record, changetype="REPLACE", ttl=spec["ttl"], records=records, comments=[comment])
    ctx.condition("Ready", True, "Published")


@plugin.finalize(Record, "dns.example.org/rrset")
def remove(record: Object, ctx: Context) -> None:
    rrset = find(record)
    if rrset and owns(record, rrset):
        change(record, changetype="DELETE")


def owns(record: Object, rrset: Any) -> bool:
    return any(comment["account"] == record.uid for comment in rrset["comments"])


def identity(record: Object) -> dict[str, str]:
    return {"name": record["spec"]["name"] + ".", "type": record["spec"]["type"]}


def find(record: Object, whole_zone: bool = False) -> Any:
    wanted = identity(record)
    params = {} if whole_zone else {"rrset_name": wanted["name"]}
    match powerdns.get(f"/zones/{plugin.config.zone}.", params=params).json():
        case {"rrsets": [*rrsets]}:
            return next((rrset for rrset in rrsets if wanted.items() <= rrset.items()), None)
    raise Error("powerdns: the response is not a zone")


def change(record: Object, **fields: Any) -> None:
    body = {"rrsets": [identity(record) | fields]}
    response = powerdns.patch(f"/zones/{plugin.config.zone}.", json=body, check=False)
    if response.status != 204:
        raise Error(f"powerdns: the change failed with status {response.status}: {response.text[:200]}")
