package consulcmd

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/consultypes"
)

// The commands refuse these keys themselves, because an earlier agent would redirect the write.
func TestUncleanKeyReachesNoAgent(t *testing.T) {
	t.Parallel()
	agent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the agent received %s %s", r.Method, r.URL)
	}))
	defer agent.Close()
	address, std := []string{"-http-addr", agent.URL}, streams{out: io.Discard, err: io.Discard}

	for _, args := range [][]string{
		{"delete", "-recurse", "app//"},
		{"delete", "-recurse", "//"},
		{"delete", "app/../x"},
		{"put", "app//x", "v"},
		{"put", "/x", "v"},
		{"import", `[{"key":"a"},{"key":"app/./x"}]`},
		{"import", "-prefix", "app//", `[{"key":"x"}]`},
	} {
		if err := consulKV(slices.Concat(args[:1], address, args[1:]), std); !errors.Is(err, consultypes.ErrUncleanKey) {
			t.Errorf("kv %q returned %v, want a refusal of the key", args, err)
		}
	}
	if err := consulLock(append(address, "app//", "true"), std); !errors.Is(err, consultypes.ErrUncleanKey) {
		t.Errorf("lock returned %v, want a refusal of the prefix", err)
	}
}
