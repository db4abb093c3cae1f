package rebuild

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestOnlySharedDirectoryCountsAsMounted(t *testing.T) {
	t.Parallel()
	shared, local := t.TempDir(), t.TempDir()
	for i, step := range []struct {
		name, dir string
		want      error
	}{
		{"a", shared, errMaybeUnmounted}, {"b", local, errMaybeUnmounted}, {"a", shared, errMaybeUnmounted},
		{"b", shared, nil}, {"a", shared, nil}, {"b", local, errMaybeUnmounted},
	} {
		c := config.Cluster{Members: []string{"a", "b"}, Backup: config.ClusterBackup{To: step.dir}}
		if err := checkMounted(t.Context(), c, step.name); !errors.Is(err, step.want) {
			t.Errorf("step %d: got %v, want %v", i, err, step.want)
		}
	}
}
