package node_test

import (
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

func TestAdminChangeIsNotRedirectedToAnotherObject(t *testing.T) {
	t.Parallel()
	m := inprocess.StartServers(t, 1)[0]

	status, body := m.AdminAnswer(http.MethodPost, "ca/authorities/a/../b/end", "{}")

	if status != http.StatusBadRequest || !strings.Contains(string(body), "empty name") {
		t.Errorf("the response is %d %s, want a refusal of the path", status, body)
	}
}
