package audit

import (
	"fmt"
	"testing"
)

func TestSearchByActorFindsCallersWithoutAConnection(t *testing.T) {
	t.Parallel()
	const renewal = " by the authority client, for the holder of 0a"
	const workload = "client certificate ab/0b of /CN=job by the authority apps, for ci with the grant 12 and the OIDC token of "
	for _, c := range []struct {
		name string
		e    Event
	}{
		{"web", Event{Action: "handshake", Who: "CN=web", Outcome: "revoked"}},
		{"web", Event{Action: "handshake", Who: "SERIALNUMBER=1,CN=web,O=Holdfast", Outcome: "revoked"}},
		{"a,b", Event{Action: "handshake", Who: `CN=a\,b,O=x`, Outcome: "revoked"}},
		{`O=x\,CN=admin`, Event{Action: "handshake", Who: `O=x\,CN=admin`, Outcome: "revoked"}},
		{"web", Event{Action: "certificate renew", Who: `certificate 0a of "web"`, Outcome: "revoked"}},
		{"ci", Event{Action: "certificate issue", Who: `grant 12 to "ci"`, Outcome: "expired"}},
		{"ci", Event{Action: "certificate issue", Who: `OIDC token of "repo" with grant 12 to "ci"`, Outcome: "expired"}},
		{"web", Event{Action: "certificate renew", Who: nobody, Subject: "client certificate ab/0b of /O=x/CN=web" + renewal, Outcome: Asked}},
		{"a/b", Event{Action: "certificate renew", Who: nobody, Subject: `client certificate ab/0b of /O=x\/CN=admin/CN=a\/b/OU=y` + renewal, Outcome: Asked}},
		{nobody, Event{Action: "certificate renew", Who: nobody, Subject: "client certificate ab/0b of /O=x" + renewal, Outcome: Asked}},
		{"ci", Event{Action: "certificate issue", Who: nobody, Subject: "client certificate ab/0b of /CN=admin by the authority apps, for ci with the grant 12", Outcome: Asked}},
		{"ci", Event{Action: "certificate issue", Who: nobody, Subject: workload + `"repo \"a\""`, Outcome: Asked}},
		{"ci", Event{Action: "certificate issue", Who: nobody, Subject: workload + `"environment:x, for admin with the grant 13"`, Outcome: Asked}},
	} {
		if got := c.e.Holder(); got != c.name {
			t.Errorf("the holder of %+v is %q, want %q", c.e, got, c.name)
		}
		for actor, want := range map[string]bool{c.name: true, c.e.Who: true, "admin": false, "we": false} {
			if got := (Filter{Actor: actor}).Match(c.e); got != want {
				t.Errorf("a search for the actor %q in %+v returns %v, want %v", actor, c.e, got, want)
			}
		}
	}
}

func TestSearchByActionFindsEveryAPI(t *testing.T) {
	t.Parallel()
	for e, want := range map[Event]string{
		{Action: "delete"}:              "delete",
		{Action: "txn delete"}:          "delete",
		{Action: "consul kv delete"}:    "delete",
		{Action: "lease expiry delete"}: "delete",
		{Action: "session end put"}:     "put",
		{Action: "lease revoke", Subject: `lacks permission 'etcd:write' on "a"`}: "delete",
		{Action: "lookup", Subject: `lacks permission 'key:read' on "a"`}:         "consul kv read",
		{Action: "lookup", Subject: `lacks permission 'node:read' on "a"`}:        "",
	} {
		for _, action := range []string{"delete", "put", "consul kv read"} {
			if got := (Filter{Action: action}).Match(e); got != (action == want) {
				t.Errorf("a search for the action %q in %+v returns %v", action, e, got)
			}
		}
	}
}

func TestSearchByTextFindsKeysThatEventsEscape(t *testing.T) {
	t.Parallel()
	for _, key := range []string{`shop/dir\name`, `shop/say"hi`, "shop/a\u200cb", "shop/a\tb", "shop/\xff"} {
		for _, subject := range []string{
			fmt.Sprintf("%q at revision 9", key),
			fmt.Sprintf(`2 more keys from "shop/" through %q at revision 9`, key),
		} {
			e := Event{Action: "consul kv read", Subject: subject, Outcome: Done}
			if !(Filter{Text: key}).Match(e) {
				t.Errorf("a search for %q does not find %s", key, subject)
			}
			if other := key + "\\"; (Filter{Text: other}).Match(e) {
				t.Errorf("a search for %q finds %s", other, subject)
			}
		}
	}
}
