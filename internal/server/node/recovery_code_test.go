package node_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestRecoveryCodeSteps: a code takes effect only with a commit, and never after a withdrawal.
func TestRecoveryCodeSteps(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	for _, path := range []string{"backup/recovery", "backup/rotate", "recovery"} {
		step := func(name, ticket, code string, want int) (s admintypes.CodeState) {
			t.Helper()
			body, err := json.Marshal(admintypes.CodeStep{Ticket: ticket, Code: code})
			testkit.Check(t, err)
			got, data := m.AdminAnswer(http.MethodPost, path+"/"+name, string(body))
			if got != want {
				t.Fatalf("%s/%s: status %d, want %d", path, name, got, want)
			}
			testkit.Check(t, json.Unmarshal(data, &s))
			return s
		}
		secret, key, err := seal.NewRecoveryCode()
		testkit.Check(t, err)
		code := string(secret.Reveal())

		before := step("prepare", "", "", http.StatusOK)
		step("commit", before.Ticket, "", http.StatusBadRequest)
		step("commit", before.Ticket, "password", http.StatusBadRequest)
		step("withdraw", before.Ticket, "", http.StatusOK)
		step("commit", before.Ticket, code, http.StatusConflict)
		again := step("prepare", "", "", http.StatusOK)
		if !slices.Equal(again.InForce, before.InForce) {
			t.Errorf("%s: changed from %q to %q without a commit", path, before.InForce, again.InForce)
		}

		first := step("commit", again.Ticket, code, http.StatusOK)
		repeated := step("commit", again.Ticket, code, http.StatusOK)
		late := step("withdraw", again.Ticket, "", http.StatusOK)
		if !slices.Contains(first.InForce, key.ID()) || !slices.Equal(repeated.InForce, first.InForce) || !slices.Equal(late.InForce, first.InForce) {
			t.Errorf("%s: want %s in force: %q, %q, %q", path, key.ID(), first.InForce, repeated.InForce, late.InForce)
		}
	}
	if got, _ := m.AdminAnswer(http.MethodPost, "recovery/commit", `{"ticket":"member 1/0"}`); got != http.StatusServiceUnavailable {
		t.Errorf("another member's ticket: status %d", got)
	}
}
