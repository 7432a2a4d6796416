"""python3-etcd3gw renews a lease and writes a key, and this prints each success and loss for TestEvents.

The library takes one address, so the program moves to the next member after each failure. Version 2.0 ignores the timeout.

usage: etcd3gw_events.py ADDRESS...
"""
import itertools
import sys
import time

import etcd3gw
from etcd3gw.lease import Lease

lease_id = None
for address in itertools.cycle(sys.argv[1:]):
    host, port = address.rsplit(":", 1)
    client = etcd3gw.Etcd3Client(host=host, port=int(port), api_path="/v3/", timeout=5)
    try:
        while True:
            time.sleep(0.25)
            lease_id = lease_id or client.lease(10).id
            if Lease(lease_id, client).refresh() <= 0:
                print("lost lock: the lease has expired", flush=True)
                lease_id = None
            client.put("/python", "value")
            print("ok", flush=True)
    except Exception as error:  # the library also raises KeyError for an error in a stream
        print("failed call:", repr(error), repr(getattr(error, "detail_text", "")), flush=True)
