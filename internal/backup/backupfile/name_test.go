package backupfile

import (
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func TestNames(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 12, 22, 14, 0, 0, 5e6, time.UTC)
	const prefix = "0000000000000001-0000000000000003-"
	for text, want := range map[string]Name{
		prefix + "20261222T140000.005Z.state.age":                                             {Kind: KindState, Cluster: 1, Index: 3, Time: at},
		prefix + "0000000000000002-20261222T140000.005Z.log.age":                              {Kind: KindLog, Cluster: 1, Index: 3, From: 2, Time: at},
		prefix + "20261222T140000.005Z-000002000000ab-0000000c.state.age":                     {Kind: KindState, Cluster: 1, Index: 3, Time: at, History: 2<<32 | 0xab, Keys: 12},
		prefix + "0000000000000002-20261222T140000.005Z-000002000000ab-0000000c-4711.log.age": {Kind: KindLog, Cluster: 1, Index: 3, From: 2, Time: at, History: 2<<32 | 0xab, Keys: 12, Bytes: 4711},
	} {
		if got, ok := ParseName(text); !ok || got != want {
			t.Errorf("ParseName(%q) = %+v, %v; want %+v", text, got, ok, want)
		}
	}
	for _, text := range []string{
		"holdfast-20261222T140000Z.backup",
		prefix + "20261222T140000.005Z.log.age",
		prefix + "20261322T140000.005Z.state.age",
		prefix + "20261222T140000.005Z-00000000000000-0000000c.state.age",
		prefix + "20261222T140000.005Z-000002000000ab-0000000c-4711.state.age",
	} {
		if got, ok := ParseName(text); ok {
			t.Errorf("ParseName(%q) = %+v", text, got)
		}
	}
}

func TestKeysTag(t *testing.T) {
	t.Parallel()
	tag := KeysTag("code", []string{"a", "b"})
	if KeysTag("code", []string{"b", "a"}) != tag {
		t.Error("the order of the recipients changes the tag")
	}
	if KeysTag("other", []string{"a", "b"}) == tag || KeysTag("code", []string{"a"}) == tag {
		t.Error("other keys have the same tag")
	}
}

func FuzzParseNote(f *testing.F) {
	note := Note{To: 1, Time: time.Date(2026, 12, 22, 14, 0, 0, 5e6, time.UTC), Cluster: 2, History: 3 << 32, Kind: NoteCompetes, Other: 4 << 32}
	const text = "0000000000000001-note-20261222T140000.005Z-0000000000000002-00000300000000-competes-00000400000000"
	if got, ok := ParseNote(text); !ok || got != note {
		f.Fatalf("ParseNote(%q) = %+v, %v", text, got, ok)
	}
	f.Add(text)
	f.Add(strings.Replace(text, "competes", "running", 1))
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		n, ok := ParseNote(text)
		if _, backup := ParseName(text); ok && (backup || n.String() != text || text <= NamePrefix(n.To, 1<<64-1)) {
			t.Errorf("ParseNote(%q) = %+v", text, n)
		}
	})
}
