package main

import (
	"context"
	"crypto"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

type options struct {
	root, dist string
	arches     []string
	signer     crypto.Signer // nil: no signature
	report     []byte        // of `make verify`; only a release has it
	out        io.Writer
}

// source is what the packages are built from.
type source struct {
	version string // the program's
	commit  string
	time    time.Time // of the commit: the time of every file
	os      string
	arch    string
}

// macOS is the value of -arch that selects the archive of the client commands.
const macOS = "darwin-arm64"

// on returns the source for a value of -arch.
func (s source) on(arch string) source {
	s.os, s.arch = "linux", arch
	if arch == macOS {
		s.os, s.arch, _ = strings.Cut(arch, "-")
	}
	return s
}

// name returns the name of an archive, without its extension.
func (s source) name() string { return fmt.Sprintf("holdfast-%s-%s-%s", s.version, s.os, s.arch) }

// build makes all packages of the present commit.
func build(ctx context.Context, o options) error {
	for _, arch := range o.arches {
		if rpmArch[arch] == "" && arch != macOS {
			return fmt.Errorf("architecture %q: expected amd64, arm64 or %s", arch, macOS)
		}
	}
	src, err := readSource(ctx, o)
	if err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "holdfast-package-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	if err := removeOld(o.dist); err != nil {
		return err
	}

	// A binary for this host writes the man pages and completions, which are the same for all architectures.
	help, err := compile(ctx, o.root, src.on(runtime.GOARCH), work)
	if err != nil {
		return err
	}
	text, err := output(ctx, o.root, help, "version")
	if err != nil {
		return err
	}
	first, _, _ := strings.Cut(text, "\n")
	src.version = strings.TrimPrefix(first, "Holdfast ")
	for _, arch := range o.arches {
		binary, err := compile(ctx, o.root, src.on(arch), work)
		if err != nil {
			return err
		}
		if err := packages(ctx, o, src.on(arch), binary, help, filepath.Join(work, "tree-"+arch)); err != nil {
			return fmt.Errorf("%s: %w", arch, err)
		}
	}
	return finish(o, src.version)
}

// finish adds the report to the packages, and writes the checksums of all these files.
func finish(o options, version string) error {
	if o.report != nil {
		name := filepath.Join(o.dist, "holdfast-"+version+"-verify.md")
		if err := os.WriteFile(name, o.report, 0o644); err != nil {
			return err
		}
	}

	if err := checksums(o.dist, o.signer); err != nil {
		return err
	}
	return list(o)
}

// packages makes everything for one architecture.
func packages(ctx context.Context, o options, src source, binary, help, work string) error {
	parts, err := readParts(ctx, o.root, ".", binary)
	if err != nil {
		return err
	}
	name := filepath.Join(o.dist, src.name())
	if err := writeFile(name+".cdx.json", func(w io.Writer) error {
		return parts.writeSBOM(w, src, binary, component{"holdfast", src.version, summary})
	}); err != nil {
		return err
	}
	local, err := installed(ctx, o.root, binary, help, work, "/usr/local", parts.Text)
	if err != nil {
		return err
	}
	// The chart is the same for every architecture.
	if err := writeFile(filepath.Join(o.dist, "holdfast-"+src.version+".tgz"), func(w io.Writer) error { return writeChart(w, src, local) }); err != nil {
		return err
	}
	if err := writeFile(name+".tar.gz", func(w io.Writer) error { return writeTarGz(w, src, local) }); err != nil {
		return err
	}
	if src.os != "linux" {
		return nil
	}
	system, err := installed(ctx, o.root, binary, help, work, "/usr", parts.Text)
	if err != nil {
		return err
	}
	if err := writeSystemPackages(o, src, system); err != nil {
		return err
	}
	etcdutl, err := buildEtcdutl(ctx, o, src, work, name+".etcdutl.cdx.json")
	if err != nil {
		return err
	}
	system = append(system, etcdutl...)
	return writeFile(name+".oci.tar", func(w io.Writer) error { return writeImage(w, src, system, filepath.Join(work, "image")) })
}

// installed installs a binary below work and returns the files, with paths that begin with prefix.
func installed(ctx context.Context, root, binary, help, work, prefix, licenses string) ([]file, error) {
	if err := os.MkdirAll(work, 0o755); err != nil {
		return nil, err
	}
	licenseFile := filepath.Join(work, "licenses.txt")
	if err := os.WriteFile(licenseFile, []byte(licenses), 0o644); err != nil {
		return nil, err
	}
	dest := filepath.Join(work, strings.ReplaceAll(prefix, "/", "_"))
	cmd := exec.CommandContext(ctx, filepath.Join(root, "tools/package/install"), binary, licenseFile, help)
	cmd.Env = append(os.Environ(), "PREFIX="+prefix, "DESTDIR="+dest, "LC_ALL=C")
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("tools/package/install: %w", err)
	}
	var files []file
	err := filepath.WalkDir(dest, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		data, err := os.ReadFile(path)
		files = append(files, file{path: strings.TrimPrefix(path, dest), mode: info.Mode().Perm(), data: data})
		return err
	})
	slices.SortFunc(files, func(a, b file) int { return strings.Compare(a.path, b.path) })
	return files, err
}

// file is one file of a package. All belong to root.
type file struct {
	path string // absolute
	mode fs.FileMode
	data []byte
}

// readSource reads commit and time from git.
func readSource(ctx context.Context, o options) (source, error) {
	commit, err := output(ctx, o.root, "git", "rev-parse", "HEAD")
	if err != nil {
		return source{}, fmt.Errorf("packages are built from a git clone, because their times and their revision are the commit's: %w", err)
	}
	stamp, err := output(ctx, o.root, "git", "log", "-1", "--format=%ct")
	if err != nil {
		return source{}, err
	}
	if v := os.Getenv("SOURCE_DATE_EPOCH"); v != "" {
		stamp = v
	}
	seconds, err := strconv.ParseInt(stamp, 10, 64)
	if err != nil {
		return source{}, fmt.Errorf("SOURCE_DATE_EPOCH: %w", err)
	}
	changed, err := output(ctx, o.root, "git", "status", "--porcelain")
	if changed != "" {
		commit += "-modified"
		fmt.Fprintln(o.out, "CAUTION: there are changes that are not committed: nobody can build these packages again")
	}
	return source{commit: commit, time: time.Unix(seconds, 0).UTC()}, err
}

// compile builds the binary for one architecture.
func compile(ctx context.Context, root string, src source, dir string) (string, error) {
	binary := filepath.Join(dir, "holdfast-"+src.os+"-"+src.arch)
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	// What the go command writes into a binary about git depends on the clone's tags, so the commit is given instead.
	return binary, goBuild(ctx, root, "./cmd/holdfast", "-X main.builtFrom="+src.commit, src, binary)
}

// goBuild builds a program of the module in dir. Whatever could change the bits is set here.
func goBuild(ctx context.Context, dir, program, ldflags string, src source, binary string) error {
	// The compiler's flags match the Makefile's, so that both share the build cache.
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-gcflags=all=-dwarf=false", "-buildvcs=false",
		"-ldflags=-s -w "+ldflags, "-o", binary, program)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+src.os, "GOARCH="+src.arch, "GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=", "GOFIPS140=off",
		"GOFLAGS=-mod=readonly", "GOWORK=off")
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("go build %s for %s/%s: %w", program, src.os, src.arch, err)
	}
	return nil
}

// output runs a command in dir and returns what it prints, without the last line's end.
func output(ctx context.Context, dir, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	out, err := cmd.Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("%s: %w: %s", filepath.Base(name), err, strings.TrimSpace(string(exit.Stderr)))
	}
	return strings.TrimRight(string(out), "\n"), err
}

// removeOld removes earlier packages from dir, and nothing else.
func removeOld(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, pattern := range []string{"holdfast*", "SHA256SUMS*"} {
		old, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil {
			return err
		}
		for _, name := range old {
			if err := os.Remove(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeFile creates a file with what write writes.
func writeFile(name string, write func(io.Writer) error) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

// checksums writes SHA256SUMS over everything in dir, and its signature if there is a key.
func checksums(dir string, key crypto.Signer) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var sums strings.Builder
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), "holdfast") {
			continue
		}
		data, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(data), e.Name())
	}
	if err := os.WriteFile(filepath.Join(dir, "SHA256SUMS"), []byte(sums.String()), 0o644); err != nil || key == nil {
		return err
	}
	signature, err := sign(key, []byte(sums.String()))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "SHA256SUMS.sig"), signature, 0o644)
}

// list says what was made.
func list(o options) error {
	entries, err := os.ReadDir(o.dist)
	if err != nil {
		return err
	}
	for _, e := range entries {
		info, err := e.Info()
		if err != nil {
			return err
		}
		fmt.Fprintf(o.out, "%9.1f MB  %s\n", float64(info.Size())/1e6, filepath.Join(o.dist, e.Name()))
	}
	if o.signer == nil {
		fmt.Fprintln(o.out, "NOT SIGNED: SIGNING_KEY=FILE names a private key in PEM")
	}
	return nil
}
