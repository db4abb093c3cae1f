package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// imageProgram unpacks the image in HOLDFAST_PACKAGES, and returns a program that runs its entry
// point as the image's user, with a read-only root and one volume. The program needs no container
// engine, and keeps its process ID, so the laboratory can signal a member.
func imageProgram(t testkit.TB, volume string) string {
	packages := os.Getenv("HOLDFAST_PACKAGES")
	archives, err := filepath.Glob(filepath.Join(packages, "*-"+runtime.GOARCH+".oci.tar"))
	testkit.Check(t, err)
	if len(archives) != 1 {
		t.Fatalf("HOLDFAST_PACKAGES=%q has %d images for %s, want 1", packages, len(archives), runtime.GOARCH)
	}

	dir := testkit.TempDir(t)
	root, program := filepath.Join(dir, "root"), filepath.Join(dir, "holdfast")
	for _, point := range []string{"/proc", "/dev", volume} {
		testkit.Check(t, os.MkdirAll(root+point, 0o755))
	}
	extract := func(file, to string) {
		_, err := testkit.Output(exec.Command("tar", "--no-same-owner", "-xf", file, "-C", to))
		testkit.Check(t, err)
	}
	extract(archives[0], dir)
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
