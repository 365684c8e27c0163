# A program that manages a site over HTTP, with Python's standard library (docs/reference/api.md).
#
#   npm start                     # in a second terminal
#   python3 examples/api.py
import json
import os
import ssl
import sys
import urllib.error
import urllib.parse
import urllib.request

endpoint = os.environ.get("ANANTA_ENDPOINTS", "127.0.0.1:7401").split(",")[0]
folder = os.environ.get("ANANTA_CERTIFICATES")  # for sites that require TLS
context = None
if folder:
    context = ssl.create_default_context(cafile=f"{folder}/ca.crt")
    context.load_cert_chain(f"{folder}/node.crt", f"{folder}/node.key")
pools = f"{'https' if folder else 'http'}://{endpoint}/v1/tenants/default/backendpools"


def call(method, url, body=None, headers=None, **query):
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json", **(headers or {})}
    request = urllib.request.Request(f"{url}?{urllib.parse.urlencode(query)}", data, headers, method=method)
    try:
        return urllib.request.urlopen(request, context=context, timeout=30)
    except urllib.error.HTTPError as refusal:
        error = json.load(refusal)
        sys.exit(f"{error['code']}: {error['message']}")


pool = {"metadata": {"labels": {"owner": "python"}}, "spec": {"members": [{"dip": "10.1.1.1"}]}}
written = call("PUT", f"{pools}/from-python", pool)
print(written.headers["Ananta-Change"])

listed = json.load(call("GET", pools, selector="owner=python"))
print([item["metadata"]["name"] for item in listed["items"]])

# Deletes the pool only if nobody has changed it since.
call("DELETE", f"{pools}/from-python", headers={"If-Match": written.headers["ETag"]})

for line in call("GET", pools, watch=True, selector="owner=python", fromIndex=listed["metadata"]["index"]):
    event = json.loads(line)
    if event["type"] == "deleted":
        print("deleted", event["object"]["metadata"]["name"])
        break
