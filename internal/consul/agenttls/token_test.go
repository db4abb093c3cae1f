package agenttls

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

func TestRevokeByToken(t *testing.T) {
	t.Parallel()
	l := newLab(t, true)
	l.acls, l.tokens = true, map[string]string{}
	present := func(m *machine, token string) *machine {
		m.keys, m.token, l.tokens[token] = l.server.keys, token, m.o.Node
		m.call()
		return m
	}
	enroll := func(name, token string) *machine { return present(l.add(name, "node", Options{Pinned: true}), token) }
	var leaked []*machine
	for i := range revokeBatch + 2 {
		leaked = append(leaked, enroll(fmt.Sprint("c", i), "leaked"))
	}
	rotated, unrecorded := present(enroll("rotated", "leaked"), "new"), enroll("unrecorded", "other")
	l.approve(leaked[0])
	leaked[1].token = "new" // which cannot write this node
	leaked[1].call()
	rows, err := load(t.Context(), l, "")
	must(t, err)
	rows.host("unrecorded").Token = ""
	must(t, rows.commit(t.Context(), "unrecorded"))

	if _, err := l.operate(Command{Verb: Revoke, Token: "id-misspelled"}); !errors.Is(err, errNoSuchToken) {
		t.Errorf("an unknown token: %v", err)
	}
	if _, err := l.operate(Command{Verb: Show, Token: "id-leaked"}); !errors.Is(err, errVerb) {
		t.Errorf("a token in a command that needs only operator:read: %v", err)
	}
	for range 2 {
		status, err := l.operate(Command{Verb: Revoke, Token: "id-leaked"})
		must(t, err)
		if len(status.Hosts) != len(leaked)+1 || slices.IndexFunc(status.Hosts, func(h HostStatus) bool { return !h.Revoked }) != len(leaked) {
			t.Fatalf("the result: %+v", status.Hosts)
		}
	}
	for _, m := range leaked {
		if present(m, "another").current().signedBy != nil {
			t.Errorf("%s has a certificate", m.o.Node)
		}
	}
	rotated.call()
	unrecorded.call()
	if nodes, err := NodesByToken(t.Context(), l); err != nil || fmt.Sprint(nodes) != "map[id-new:[rotated] id-other:[unrecorded]]" {
		t.Errorf("the remaining agents: %v, %v", nodes, err)
	}
}
