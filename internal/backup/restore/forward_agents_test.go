package restore

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// agents writes pairs of keys and values as package agenttls does.
func (f *former) agents(pairs ...string) {
	f.t.Helper()
	txn := &state.Txn{Space: mvcc.SpaceSystem}
	for pair := range slices.Chunk(pairs, 2) {
		txn.Success = append(txn.Success, state.Op{Put: &state.Put{Space: mvcc.SpaceSystem, Key: []byte(agentPrefix + pair[0]), Value: []byte(pair[1])}})
	}
	f.do(txn)
}

func agentValues(t *testing.T, m *state.Machine) map[string]string {
	t.Helper()
	rows, err := readAgentRows(m, false)
	check(t, err)
	values := map[string]string{}
	for _, r := range rows {
		values[strings.TrimPrefix(r.key, agentPrefix)] = string(r.value)
	}
	return values
}

func TestAgentsStayRevoked(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.agents("cluster", `{"serial":1,"stage":"complete","roots":["AQ==","Ag=="],"keyID":1}`,
		"host/s1", `{"key":"s1","issuer":"AQ=="}`, "host/s2", `{"key":"s2","issuer":"Ag=="}`,
		"host/same", `{"key":"same"}`, "host/revoked", `{"key":"revoked"}`, "host/replaced", `{"key":"old"}`)
	f.mark()
	before := agentValues(t, f.m)
	// The cluster row no longer lists the keys of s2 and replaced.
	f.agents("host/s2", `{"revoked":true}`, "host/replaced", `{"key":"new"}`, "host/s3", `{"key":"s3","issuer":"Aw=="}`)
	f.agents("cluster", `{"serial":9,"stage":"prefer","roots":["AQ==","Aw=="],"revoked":{"revoked":5,"later":6}}`,
		"host/revoked", `{"revoked":true}`, "host/later", `{"revoked":true}`, "host/same", `{"key":"same","seen":7}`)

	want := map[string]string{
		"cluster": `{"keyID":1,"revoked":{"later":6,"revoked":5},"roots":["AQ=="],"serial":9,"stage":"complete"}`,
		"host/s1": before["host/s1"], "host/same": before["host/same"], "host/replaced": `{"revoked":false}`,
		"host/s2": `{"revoked":true,"revokedAt":9}`, "host/revoked": `{"revoked":true,"revokedAt":9}`, "host/later": `{"revoked":true,"revokedAt":9}`,
	}
	const tally = "agent=later,replaced,revoked,s2 agent-key=later,revoked"
	for name, read := range readers() {
		o := f.restore(read, false)
		if got := agentValues(t, o.m); !maps.Equal(got, want) || tallied(o.Kept) != tally || len(o.Undone) > 0 {
			t.Errorf("%s: rows %v, carried over %s, and undone %v", name, got, tallied(o.Kept), o.Undone)
		}
	}
	o := f.restore(readLog, true)
	if got := agentValues(t, o.m); !maps.Equal(got, before) || tallied(o.Skipped) != tally {
		t.Errorf("with skipped revocations: rows %v, and skipped %s", got, tallied(o.Skipped))
	}

	// Another history can hold an earlier key, so only a revocation withdraws a key.
	o = f.restore(func(f *former, l *Carryover) {
		l.nextHistory()
		readFullBackup(f, l)
	}, false)
	if got := agentValues(t, o.m); got["host/replaced"] != before["host/replaced"] || got["host/s2"] != want["host/s2"] || got["cluster"] != want["cluster"] {
		t.Errorf("another history: rows %v", got)
	}
	if got := o.uncertain(); len(got) != 1 || !strings.Contains(got[0], "replaced") {
		t.Errorf("another history: got the uncertain changes %q, want the replaced key", got)
	}
}

func TestMigrationIsReported(t *testing.T) {
	t.Parallel()
	for stage, want := range map[string]bool{"off": false, "complete": true} {
		f := newFormer(t)
		f.agents("cluster", `{"serial":1,"stage":"`+stage+`"}`)
		f.mark()
		if got := f.restore(func(*former, *Carryover) {}, false).AgentTLS; got != want {
			t.Errorf("at the stage %s: %t", stage, got)
		}
	}
}

func TestRestoreKeepsTLSRequired(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ restored, later, want string }{
		{"", "complete", "complete"}, {"accept", "require", "require"}, {"complete", "off", "complete"}, {"off", "prefer", "off"},
	} {
		f := newFormer(t)
		if f.agents("host/c1", `{}`); c.restored != "" {
			f.agents("cluster", `{"serial":1,"stage":"`+c.restored+`"}`)
		}
		f.mark()
		f.agents("cluster", `{"serial":2,"stage":"`+c.later+`"}`)
		for name, read := range readers() {
			o := f.restore(read, false)
			if row := agentValues(t, o.m)["cluster"]; !strings.Contains(row, `"stage":"`+c.want) || o.AgentTLSRequired != (c.want != "off") {
				t.Errorf("%+v, %s: the row is %s, and required is %t", c, name, row, o.AgentTLSRequired)
			}
		}
	}
}

func TestAgentsEnrolledByTokenKeepTheirRows(t *testing.T) {
	t.Parallel()
	row := func(key string) string { return `{"key":"` + key + `","by":"token","token":"t"}` }
	f := newFormer(t)
	f.agents("cluster", `{"serial":1,"roots":["AQ=="]}`, "host/replaced", row("old"))
	f.mark()
	f.agents("host/late", row("late"), "host/replaced", row("new"), "host/gone", row("gone"), "host/manual", `{"key":"m","by":"operator"}`)
	f.agents("host/gone", `{"revoked":true}`)
	for name, read := range readers() {
		got := agentValues(t, f.restore(read, false).m)
		if got["host/late"] != row("late") || got["host/replaced"] != row("new") || got["host/manual"] != "" || !strings.Contains(got["host/gone"], `"revoked":true`) {
			t.Errorf("%s: rows %v", name, got)
		}
	}
}

func TestGossipKeyOfRevokedAgentIsReported(t *testing.T) {
	t.Parallel()
	for after, want := range map[string]bool{"4": true, "5": false} {
		f := newFormer(t)
		f.do(&state.Put{Space: mvcc.SpaceCA, Key: []byte("gossip-keyring"), Value: []byte(`{"keys":[{"secret":"AQ==","after":{"time":` + after + `}}]}`)})
		f.agents("host/gone", `{"revoked":true,"revokedAt":5}`)
		f.mark()
		undone := f.restore(func(*former, *Carryover) {}, false).Undone
		if slices.ContainsFunc(undone, func(u carryover.Undone) bool { return u.Kind == "gossip-key" }) != want {
			t.Errorf("a key added after %s: %v", after, undone)
		}
	}
}
