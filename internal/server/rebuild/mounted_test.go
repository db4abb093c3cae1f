package rebuild

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/testkit"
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
		if err := checkMounted(t.Context(), c, step.name, "kernel-of-"+step.name); !errors.Is(err, step.want) {
			t.Errorf("step %d: got %v, want %v", i, err, step.want)
		}
	}
}

func TestContainersOnOneMachineNeedConfirmation(t *testing.T) {
	t.Parallel()
	c := config.Cluster{Members: []string{"a", "b"}, Backup: config.ClusterBackup{To: t.TempDir()}}
	all := func(kernel string) error {
		return errors.Join(checkMounted(t.Context(), c, "a", kernel), checkMounted(t.Context(), c, "b", kernel))
	}
	for _, kernel := range []string{"first-boot", "first-boot", "second-boot", ""} {
		if err := all(kernel); !errors.Is(err, errMaybeUnmounted) {
			t.Errorf("kernel %q: got %v, want %v", kernel, err, errMaybeUnmounted)
		}
	}
	testkit.Check(t, os.Mkdir(filepath.Join(c.Backup.To, mountedDir), 0o700))
	testkit.Check(t, all("second-boot"))
}
