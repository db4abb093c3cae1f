package e2e

import (
	"strings"
	"testing"
	"time"
)

func TestRemovedCAVariableStopsOnlyNewMembers(t *testing.T) {
	t.Parallel()
	args, env := append([]string{"etcd"}, newPlainServer(t, "a").flags()...), []string{"ETCD_CA_FILE=ca.crt"}
	if p := spawn(t, env, args...); p.log.wait(readyLine, time.Minute) || !strings.Contains(p.log.String(), "a removed security setting") {
		t.Fatalf("a new member was not refused:\n%s", tail(p.log.String()))
	}
	check(t, start(t, nil, args...).stop())
	if log := start(t, env, args...).log.String(); !strings.Contains(log, "weakened: ETCD_CA_FILE") {
		t.Errorf("an existing member does not report the variable:\n%s", tail(log))
	}
}
