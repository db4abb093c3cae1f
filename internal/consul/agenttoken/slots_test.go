package agenttoken

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

type memory struct {
	data []byte
	err  error
}

func (m *memory) Load(string) ([]byte, bool, error) { return m.data, m.data != nil, nil }

func (m *memory) Store(_ string, data []byte) error {
	if m.err == nil {
		m.data = data
	}
	return m.err
}

func open(t *testing.T, o Options) *Slots {
	t.Helper()
	s, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func set(t *testing.T, s *Slots, slot Slot, secret string) {
	t.Helper()
	if err := s.Set(slot, secret); err != nil {
		t.Fatal(err)
	}
}

func TestPersistedTokensWin(t *testing.T) {
	t.Parallel()
	store := &memory{}
	o := Options{Mode: policy.ACLDeny, Store: store, Configured: map[string]string{"agent": "file", "default": "fallback"}}
	set(t, open(t, o), Agent, "api")
	s := open(t, o)
	s.Reload(map[string]string{"agent": "changed", "default": "fallback"})
	if got := s.Get(Agent); got != "api" || !slices.Equal(s.Overridden(), []Slot{Agent}) {
		t.Errorf("after a restart and a reload: %q, overridden %v", got, s.Overridden())
	}
	store.err = errors.New("disk full")
	if err := s.Set(Agent, "lost"); err == nil || s.Get(Agent) != "api" {
		t.Errorf("a token that was not persisted: %v, slot %q", err, s.Get(Agent))
	}
	store.err = nil
	set(t, s, Agent, "")
	if secret, from := s.For(Agent); secret != "fallback" || from != Default {
		t.Errorf("a cleared slot: %q from %q", secret, from)
	}
	if got := open(t, o).Get(Agent); got != "file" {
		t.Errorf("a cleared slot after a restart: %q", got)
	}
}

func TestReloadWithoutPersistence(t *testing.T) {
	t.Parallel()
	s := open(t, Options{Mode: policy.ACLDeny, Configured: map[string]string{"agent": "file", "dns": "file"}})
	set(t, s, Agent, "api")
	set(t, s, DNS, "api")
	changed := s.Changed()
	s.Reload(map[string]string{"agent": "file", "dns": "changed"})
	if s.Get(Agent) != "api" || s.Get(DNS) != "changed" {
		t.Errorf("agent %q, dns %q", s.Get(Agent), s.Get(DNS))
	}
	select {
	case <-changed:
	default:
		t.Error("the reload was not announced")
	}
}

func FuzzOpen(f *testing.F) {
	f.Add([]byte(`{"agent": "HUSH"}`))
	f.Add([]byte(`{"agent": HUSH}`))
	f.Add([]byte(`null`))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		s, err := Open(Options{Mode: policy.ACLDeny, Store: &memory{data: data}})
		if err != nil {
			if strings.Contains(err.Error(), "HUSH") {
				t.Errorf("the error quotes a secret: %v", err)
			}
			return
		}
		if set(t, s, DNS, "x"); s.Get(DNS) != "x" {
			t.Error("the slot is not set")
		}
	})
}
