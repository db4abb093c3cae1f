package consulcmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
)

// pairs is an agent that knows pairs and transactions that set them.
type pairs struct {
	mu     sync.Mutex
	have   map[string]exportedEntry
	bodies []int // of transactions
}

func (p *pairs) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	switch key := strings.TrimPrefix(r.URL.Path, "/v1/kv/"); {
	case r.URL.Path == "/v1/txn":
		p.bodies = append(p.bodies, len(body))
		var ops []struct{ KV exportedEntry }
		if err := json.Unmarshal(body, &ops); err != nil || len(ops) > 64 || len(body) > 512<<10 {
			http.Error(w, "too large, or malformed", http.StatusRequestEntityTooLarge)
			return
		}
		for _, op := range ops {
			p.have[op.KV.Key] = op.KV
		}
	case r.Method == http.MethodPut:
		one := exportedEntry{Key: key, Value: body}
		fmt.Sscan(r.URL.Query().Get("flags"), &one.Flags)
		p.have[key] = one
		fmt.Fprint(w, "true")
	default:
		var out []map[string]any
		for _, one := range p.have {
			if strings.HasPrefix(one.Key, key) {
				out = append(out, map[string]any{"Key": one.Key, "Flags": one.Flags, "Value": one.Value, "LockIndex": 0})
			}
		}
		if len(out) == 0 {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		slices.SortFunc(out, func(a, b map[string]any) int { return strings.Compare(fmt.Sprint(a["Key"]), fmt.Sprint(b["Key"])) })
		json.NewEncoder(w).Encode(out)
	}
}

// TestPairsMove takes pairs out of one agent and into another: names, flags and bytes arrive as they were.
func TestPairsMove(t *testing.T) {
	t.Parallel()
	run := func(at *pairs, input string, args ...string) (string, error) {
		server := httptest.NewServer(at)
		defer server.Close()
		var out bytes.Buffer
		err := consulKV(append([]string{args[0], "-http-addr", server.URL}, args[1:]...), streams{in: strings.NewReader(input), out: &out, err: io.Discard})
		return out.String(), err
	}
	old := &pairs{have: map[string]exportedEntry{}}
	for i := range 300 {
		key := fmt.Sprintf("app/%03d ü%%/x", i)
		old.have[key] = exportedEntry{Key: key, Flags: uint64(i), Value: bytes.Repeat([]byte{byte(i)}, i*i)}
	}
	old.have["other"] = exportedEntry{Key: "other"}
	file, err := run(old, "", "export", "app/")
	if err != nil {
		t.Fatal(err)
	}
	fresh := &pairs{have: map[string]exportedEntry{}}
	if out, err := run(fresh, file, "import", "-prefix", "new/", "-"); err != nil || strings.Count(out, "Imported: new/app/") != 300 {
		t.Fatalf("%v: %.200s", err, out)
	}
	if len(fresh.have) != 300 || slices.Max(fresh.bodies) > 512<<10 {
		t.Errorf("%d pairs, transactions of %v bytes", len(fresh.have), fresh.bodies)
	}
	for key, want := range old.have {
		if got := fresh.have["new/"+key]; key != "other" && (got.Flags != want.Flags || !bytes.Equal(got.Value, want.Value)) {
			t.Errorf("%s: flags %d, %d bytes; want %d, %d bytes", key, got.Flags, len(got.Value), want.Flags, len(want.Value))
		}
	}
	if out, err := run(fresh, "", "export", "nothing/"); err != nil || strings.TrimSpace(out) != "[]" {
		t.Errorf("nothing to export: %q, %v", out, err)
	}
	for _, text := range []string{`{"key":"a"}`, `[{"key":""}]`, `[{"key":"a"},{"key":"b","namespace":"team"}]`, `x`} {
		empty := &pairs{have: map[string]exportedEntry{}}
		if _, err := run(empty, text, "import", "-"); err == nil || len(empty.have) != 0 {
			t.Errorf("%s: %v, %d pairs written", text, err, len(empty.have))
		}
	}
}
