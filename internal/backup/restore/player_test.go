package restore

import (
	"bytes"
	"fmt"
	"testing"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// A member proposes a batch again if the leader fails before it responds.
func TestRestoreToRevisionSkipsResentBatches(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.mark()
	put := func(key string) state.Request { return &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(key)} }
	f.do(put("a"), &state.Delete{Space: mvcc.SpaceEtcd, Span: storage.KeySpan([]byte("absent"))}, put("b"))
	f.do(put("c"), put("d"))
	for revision, want := range map[int64]string{2: "a2", 3: "a2b3", 4: "a2b3c4", 5: "a2b3c4d5"} {
		e := memoryEngine(t)
		_, err := state.ReadSnapshot(bytes.NewReader(f.moment), e)
		check(t, err)
		loaded := &Loaded{Info: backupfile.Info{Index: f.index}}
		loaded.Carryover = newCarryover(e, loaded)
		p := newPlayer(&Options{Revision: revision}, loaded, openMachine(t, e))
		for i, entry := range []backupfile.Entry{f.log[0], f.log[0], f.log[1]} {
			entry.Index = f.index + 1 + uint64(i)
			check(t, p.play(entry))
		}
		page, err := p.m.Space(mvcc.SpaceEtcd).Read(e, mvcc.Query{Span: storage.Span{Start: []byte("a"), End: []byte("z")}})
		check(t, err)
		got := ""
		for _, kv := range page.KVs {
			got += fmt.Sprintf("%s%d", kv.Key, kv.ModRevision)
		}
		if got != want {
			t.Errorf("revision %d: got %s, want %s", revision, got, want)
		}
	}
}
