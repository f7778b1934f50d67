"""A client in Python.

It reads one JSON operation per line from stdin, and writes one JSON result per line to stdout.
"""

import json
import sys
import urllib.error
import urllib.request

for line in sys.stdin:
    op = json.loads(line)
    url = f"http://{op['address']}/kv/{op['key']}"
    body = None
    if op["f"] == "write":
        body = json.dumps({"value": op["value"]}).encode()
    request = urllib.request.Request(url, body, method="PUT" if body else "GET")
    result = {"id": op["id"], "type": "ok", "value": op["value"]}
    try:
        with urllib.request.urlopen(request, timeout=1) as reply:
            if op["f"] == "read":
                result["value"] = json.load(reply)["value"]
    except urllib.error.HTTPError as error:
        if error.code != 404:  # 404 means that the key has no value yet.
            result = {"id": op["id"], "type": "info", "error": error.code}
    except OSError as error:
        is_refused = isinstance(getattr(error, "reason", error), ConnectionRefusedError)
        result = {"id": op["id"], "type": "fail" if is_refused else "info", "error": str(error)}
    print(json.dumps(result), flush=True)
