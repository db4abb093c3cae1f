"""Uses python3-consul as an application does. The arguments are the agent's port and a token."""

import sys

import consul

client = consul.Consul(port=int(sys.argv[1]), token=sys.argv[2])


def attempt(what, action):
    try:
        if not action():
            sys.exit(what + " has failed")
    except consul.ACLPermissionDenied as refusal:
        sys.exit("%s was refused: %s" % (what, refusal))


attempt("the put", lambda: client.kv.put("app/color", "blue"))
index, entry = client.kv.get("app/color")
attempt("the compare-and-set", lambda: client.kv.put("app/color", "green", cas=entry["ModifyIndex"]))
attempt("the blocking query", lambda: client.kv.get("app/color", index=index)[1]["Value"] == b"green")
attempt("the list", lambda: client.kv.get("", keys=True)[1] == ["app/color"])
attempt("the deletion", lambda: client.kv.delete("app/", recurse=True))
attempt("the event", lambda: client.event.fire("deploy", "v2")["Name"] == "deploy")
attempt("the registration", lambda: client.agent.service.register("app", port=8080))

# The test writes a line when the catalog contains the service.
print("registered", flush=True)
sys.stdin.readline()
attempt("the discovery", lambda: [i["Service"]["Port"] for i in client.health.service("app")[1]] == [8080])
