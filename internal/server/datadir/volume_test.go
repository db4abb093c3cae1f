package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
)

func TestUnmountedVolumeIsNotInitialized(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		volumes []string // at each start; the directory is empty at the last
		stray   string   // a file that the directory has nevertheless
		noHome  bool
		restore bool
		want    error
	}{
		"unmounted":                {volumes: []string{"a/b", ""}, want: errNotMounted},
		"only its parent mounted":  {volumes: []string{"a/b", "a"}, want: errNotMounted},
		"unmounted without a home": {volumes: []string{"a/b/data", ""}, noHome: true, want: errNotMounted},
		"moved to a volume":        {volumes: []string{"", "a/b", ""}, want: errNotMounted},
		"unmounted above a file":   {volumes: []string{"a/b", ""}, stray: ".keep", want: errNotMounted},
		"unmounted above a lock":   {volumes: []string{"a/b", ""}, stray: "LOCK", want: errNotMounted},
		"emptied":                  {volumes: []string{"a/b", "a/b"}},
		"given a new volume":       {volumes: []string{"a", "a/b"}},
		"moved off its volume":     {volumes: []string{"a/b", "", ""}},
		"restored":                 {volumes: []string{"a/b", ""}, restore: true},
	} {
		t.Run(name, func(t *testing.T) {
			root, c := t.TempDir(), config.Etcd()
			c.DataDir = filepath.Join(root, "a/b/data")
			start := func(volume string) error {
				if volume != "" {
					volume = filepath.Join(root, volume)
				}
				env := Env{Mounts: func(_, _ string) (Placement, error) { return Placement{Volume: volume}, nil }}
				if !test.noHome {
					env.UserConfigDir = filepath.Join(root, "home")
				}
				_, err := opened(t, c, env)
				return err
			}
			last := len(test.volumes) - 1
			for _, volume := range test.volumes[:last] {
				check(t, start(volume))
			}
			check(t, os.RemoveAll(c.DataDir))
			if test.stray != "" {
				check(t, errors.Join(os.Mkdir(c.DataDir, 0o700), os.WriteFile(filepath.Join(c.DataDir, test.stray), nil, 0o600)))
			}
			c.Bootstrap.Restore = test.restore
			err := start(test.volumes[last])
			if !errors.Is(err, test.want) {
				t.Fatalf("got %v, want %v", err, test.want)
			}
			if err == nil {
				return
			}
			if _, err := os.Stat(c.DataDir); err == nil && test.stray == "" {
				t.Error("the refused start created the directory")
			}
			_, record, _ := strings.Cut(fault.From(err).Hint, "remove the file ")
			check(t, errors.Join(os.Remove(record), start(test.volumes[last])))
		})
	}
}
