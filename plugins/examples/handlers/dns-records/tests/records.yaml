config: {zone: apps.example.org}
https:
  - {url: &zone /zones/apps.example.org., json: {rrsets: []}}
  - {url: &name "/zones/apps.example.org.?rrset_name=www.shop.apps.example.org.", json: {rrsets: []}}
  - {method: PATCH, url: *zone, status: 204}
requests:
  - title: a free name is published
    object: &record
      apiVersion: dns.example.org/v1
      kind: Record
      metadata: {name: www, namespace: shop, uid: "1"}
      spec: &spec {name: www.shop.apps.example.org, type: A, ttl: 300, values: [192.0.2.1]}
  - title: a current RRset is not written
    object: *record
    https: &owned
      - url: *name
        json:
          rrsets:
            - {name: www.shop.apps.example.org., type: A, ttl: 300, records: [{content: 192.0.2.1}], comments: [{account: "1"}]}
  - title: the RRset of another owner is not replaced
    object: &second {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: second, namespace: shop, uid: "2"}, spec: *spec}
    https: *owned
  - title: a name of another namespace is refused
    object: {apiVersion: dns.example.org/v1, kind: Record, metadata: {name: www, namespace: blog, uid: "3"}, spec: *spec}
  - title: the finalizer deletes its own RRset
    object: *record
    finalizing: true
    https: *owned
  - title: the finalizer keeps the RRset of another owner
    object: *second
    finalizing: true
    https: *owned
  - title: an invalid response does not release the Record
    object: *record
    finalizing: true
    https: [{url: *name, json: {}}]
