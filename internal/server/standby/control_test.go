package standby

import (
	"errors"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/failover"
)

// TestAskNobody: where no standby answers, the error says whether there is one, and never that a member has to be stopped.
func TestAskNobody(t *testing.T) {
	for _, c := range []struct {
		files []string
		want  error
		hint  string
	}{
		{[]string{"KEYRING", "CURRENT", "pki/following"}, ErrNotRunning, "holdfast standby run --data-dir"},
		{[]string{"KEYRING", "CURRENT", "pki/identity"}, errMember, "the failover has already happened"},
		{nil, failover.ErrNoStandby, "on the standby's host"},
	} {
		dir := t.TempDir()
		for _, name := range c.files {
			path := filepath.Join(dir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		_, err := api.StandbyStatus.Call(t.Context(), Control(dir), api.None{})
		if !errors.Is(err, c.want) || !strings.Contains(fault.From(err).Hint, c.hint) {
			t.Errorf("%q: %v, %+v", c.files, err, fault.From(err))
		}
	}
}

func TestControlSocketServesExactlyItsRoutes(t *testing.T) {
	t.Parallel()
	mux := new(Follower).routes()
	for _, s := range api.Routes() {
		_, pattern := mux.Handler(httptest.NewRequest(s.Method, s.Path, nil))
		if want := s.Modes&api.Standby != 0; (pattern != "") != want {
			t.Errorf("%s: want served = %v", s.Pattern(), want)
		}
	}
}
