package faults

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// imageProgram unpacks an image archive, and returns a program that runs the image's entry point as
// the image's user, with a read-only root and one volume. It needs no container engine, and keeps
// its process ID, so the harness can signal and measure a member.
func imageProgram(t *testing.T, archive, volume string) string {
	t.Helper()
	dir := t.TempDir()
	root, program := filepath.Join(dir, "root"), filepath.Join(dir, "holdfast")
	for _, point := range []string{"/proc", "/dev", volume} {
		testkit.Check(t, os.MkdirAll(root+point, 0o755))
	}
	extract := func(file, to string) {
		_, err := testkit.Output(exec.Command("tar", "--no-same-owner", "-xf", file, "-C", to))
		testkit.Check(t, err)
	}
	extract(archive, dir)
	var manifests []struct{ Layers []string }
	text, err := os.ReadFile(filepath.Join(dir, "manifest.json"))
	testkit.Check(t, errors.Join(err, json.Unmarshal(text, &manifests)))
	for _, layer := range manifests[0].Layers {
		extract(filepath.Join(dir, layer), root)
	}
	testkit.Check(t, os.WriteFile(program, fmt.Appendf(nil, `#!/bin/sh
exec unshare --mount sh -ec '
	root=$0 volume=$1; shift
	mount --bind -o ro "$root" "$root"
	for point in /proc /dev "$volume"; do mount --rbind "$point" "$root$point"; done
	exec unshare --map-user 65532 --map-group 65532 --root "$root" --wd "$volume" /usr/bin/holdfast "$@"
' %s %s "$@"
`, shell.Quote(root), shell.Quote(volume)), 0o755))
	return program
}
