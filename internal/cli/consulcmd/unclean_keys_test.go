package consulcmd

import (
	"encoding/json"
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
		{"import", "-prefix", "/", `[{"key":"a"},{"key":"b"}]`},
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

func TestImportKeepsTheUncleanKeysOfAnExport(t *testing.T) {
	t.Parallel()
	written := make(chan string, 3)
	agent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var ops []struct{ KV struct{ Key string } }
		if err := json.NewDecoder(r.Body).Decode(&ops); err != nil || r.URL.Path != "/v1/txn" {
			t.Errorf("the agent received %s %s (%v), want a transaction", r.Method, r.URL, err)
		}
		for _, op := range ops {
			written <- op.KV.Key
		}
	}))
	defer agent.Close()

	for _, export := range []string{`[{"key":"app//x"}]`, `[{"key":"a"},{"key":"/b"}]`} {
		if err := consulKV([]string{"import", "-http-addr", agent.URL, export}, streams{out: io.Discard, err: io.Discard}); err != nil {
			t.Fatalf("the import of %s failed: %v", export, err)
		}
	}
	if got, want := []string{<-written, <-written, <-written}, []string{"app//x", "a", "/b"}; !slices.Equal(got, want) {
		t.Errorf("got the keys %q, want %q", got, want)
	}
}
