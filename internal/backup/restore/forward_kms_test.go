package restore

import (
	"testing"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestDisabledKMSKeys checks that restored objects are readable, or that the report says how to
// make them readable.
func TestDisabledKMSKeys(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	for i, id := range []string{"a", "b", "c", "d", "e"} {
		f.do(f.kmsKey(id, i+1))
		if id != "a" {
			f.do(&state.Put{Space: mvcc.SpaceEtcd, Key: []byte("/registry/secrets/" + id), Value: []byte("k8s:enc:kms:v2:p:\x12\x01" + id)})
		}
	}
	f.put("kms/disabled/a", "{}", "kms/disabled/b", "{}", "kms/disabled/c", "{}")
	f.mark()
	f.put("kms/disabled/c", "-", "kms/disabled/d", "{}", "kms/previous/e", "{}")
	// A compaction of the history must not hide these changes.
	f.do(&state.Compact{Space: mvcc.SpaceCA, Revision: f.m.Space(mvcc.SpaceCA).Revision()})
	f.do(f.unchanged("kms/current", f.kmsKey("f", 6)))
	for how, read := range readers() {
		got := f.restore(read, false)
		got.want("kms/disabled/a", "{}", "kms/disabled/b", "{}", "kms/disabled/c", "-", "kms/disabled/d", "-", "kms/previous/e", "{}", "kms/current", `{"id":"f","number":6}`)
		if got.commands() != "holdfast kms disable d; holdfast kms enable b" {
			t.Errorf("%s: the report has %q", how, got.commands())
		}
	}
}
