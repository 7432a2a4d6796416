# Follows the folder /app/ at a URL with a cache file, and prints each version that it uses.
import sys
import threading

import kvorum

url, cache = sys.argv[1:]
kvorum.Client(url).follow("/app/", "python", cache, lambda keys: print("uses", keys.get("name"), keys.get("db/host"), flush=True))
threading.Event().wait()
