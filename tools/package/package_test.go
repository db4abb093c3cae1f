package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// program stands for the binary: these tests are about what is around it. tools/package/try uses the real one.
const program = "#!/bin/sh\necho Holdfast 1.2.3\n"

var testSource = source{version: "1.2.3", commit: "0123abcd", time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), os: "linux", arch: "amd64"}

func testTree(prefix string) []file {
	return []file{
		{prefix + "/bin/holdfast", 0o755, []byte(program)},
		{prefix + "/lib/holdfast/holdfast.yaml", 0o644, []byte("name: x\n")},
		{prefix + "/share/doc/holdfast/LICENSE", 0o644, []byte("licence")},
		{prefix + "/share/doc/holdfast/third-party-licenses.txt", 0o644, []byte("others")},
		{prefix + "/share/zsh/site-functions/_holdfast", 0o644, []byte("zsh")},
	}
}

// makeAll writes every format into a new directory.
func makeAll(t *testing.T) string {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	o := options{root: root, dist: t.TempDir(), out: io.Discard}
	inImage := append(testTree("/usr"), file{etcdutlPath, 0o755, []byte(program)}, file{etcdutlLicenses, 0o644, []byte("others")})
	err = errors.Join(
		writeSystemPackages(o, testSource, testTree("/usr")),
		writeFile(filepath.Join(o.dist, "holdfast.tar.gz"), func(w io.Writer) error { return writeTarGz(w, testSource, testTree("/usr/local")) }),
		writeFile(filepath.Join(o.dist, "holdfast.oci.tar"), func(w io.Writer) error { return writeImage(w, testSource, inImage, t.TempDir()) }),
		checksums(o.dist, nil))
	if err != nil {
		t.Fatal(err)
	}
	return o.dist
}

// TestSameBits: neither the directory, the clock nor the order of a map gets into a package.
func TestSameBits(t *testing.T) {
	t.Parallel()
	read := func(t *testing.T) string {
		sums, err := os.ReadFile(filepath.Join(makeAll(t), "SHA256SUMS"))
		if err != nil {
			t.Fatal(err)
		}
		return string(sums)
	}
	first := read(t)
	if strings.Count(first, "\n") != 4 {
		t.Fatalf("expected four packages:\n%s", first)
	}
	synctest.Test(t, func(t *testing.T) { // where the clock shows the year 2000
		if second := read(t); second != first {
			t.Errorf("the same source gave\n%sand\n%s", first, second)
		}
	})
}

func TestDeb(t *testing.T) {
	t.Parallel()
	deb := filepath.Join(makeAll(t), "holdfast_1.2.3_amd64.deb")
	ask := func(args ...string) string {
		out, err := exec.Command("dpkg-deb", append(args, deb)...).CombinedOutput()
		if errors.Is(err, exec.ErrNotFound) {
			t.Skip("dpkg-deb is missing")
		}
		if err != nil {
			t.Fatalf("dpkg-deb %v: %v\n%s", args, err, out)
		}
		return string(out)
	}
	contents := ask("--contents")
	for _, want := range []string{
		"-rwxr-xr-x root/root", "./usr/bin/holdfast\n", "./etc/holdfast/holdfast.yaml\n", "./usr/lib/holdfast/holdfast.yaml\n", "./usr/share/doc/holdfast/copyright\n", "./usr/share/zsh/vendor-completions/_holdfast\n",
	} {
		if !strings.Contains(contents, want) {
			t.Errorf("no %q in\n%s", want, contents)
		}
	}
	info := ask("--info")
	for _, want := range []string{"Version: 1.2.3\n", "conffiles", "preinst", "postinst", "prerm", "postrm"} {
		if !strings.Contains(info, want) {
			t.Errorf("no %q in\n%s", want, info)
		}
	}
}

func TestImage(t *testing.T) {
	t.Parallel()
	entries := untar(t, filepath.Join(makeAll(t), "holdfast.oci.tar"))
	var manifest []struct {
		Config   string
		RepoTags []string
		Layers   []string
	}
	if err := json.Unmarshal(entries["manifest.json"], &manifest); err != nil || len(manifest) != 1 || len(manifest[0].Layers) != 2 || manifest[0].RepoTags[0] != "holdfast:1.2.3" {
		t.Fatalf("%v: %s", err, entries["manifest.json"])
	}
	for _, name := range append(manifest[0].Layers, manifest[0].Config) {
		if sum := fmt.Sprintf("%x", sha256.Sum256(entries[name])); !strings.HasSuffix(name, sum) {
			t.Errorf("%s has the sum %s", name, sum)
		}
	}
	var config struct {
		Config struct {
			User       string
			Entrypoint []string
			Labels     map[string]string
		}
	}
	if err := json.Unmarshal(entries[manifest[0].Config], &config); err != nil {
		t.Fatal(err)
	}
	if c := config.Config; c.User != "65532:65532" || c.Entrypoint[0] != "/usr/bin/holdfast" || c.Labels["org.opencontainers.image.revision"] != testSource.commit {
		t.Errorf("%+v", c)
	}
	z, err := gzip.NewReader(bytes.NewReader(entries[manifest[0].Layers[0]]))
	if err != nil {
		t.Fatal(err)
	}
	links := map[string]string{}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		links[h.Name] = h.Linkname
	}
	if links["usr/local/bin/etcd"] != "../../bin/holdfast" {
		t.Errorf("kubeadm's manifest would not find etcd: %v", links)
	}
	n := 0
	for rest := roots(); ; n++ {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
	}
	if n < 50 {
		t.Errorf("%d root certificates", n)
	}
}

func untar(t *testing.T, name string) map[string][]byte {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	return readTar(t, f)
}

func readTar(t *testing.T, f io.Reader) map[string][]byte {
	t.Helper()
	entries := map[string][]byte{}
	for r := tar.NewReader(f); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return entries
		}
		if err != nil {
			t.Fatal(err)
		}
		if entries[h.Name], err = io.ReadAll(r); err != nil {
			t.Fatal(err)
		}
	}
}

// openssl runs openssl in dir.
func openssl(t *testing.T, dir string, args ...string) error {
	t.Helper()
	cmd := exec.Command("openssl", args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip("openssl is missing")
	}
	if err != nil {
		return fmt.Errorf("openssl %v: %w: %s", args, err, out)
	}
	return nil
}

func TestSignature(t *testing.T) {
	t.Parallel()
	for _, kind := range [][]string{{"-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"}, {"-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048"}} {
		dir := t.TempDir()
		if err := openssl(t, dir, append([]string{"genpkey", "-out", "key.pem"}, kind...)...); err != nil {
			t.Fatal(err)
		}
		if err := openssl(t, dir, "pkey", "-in", "key.pem", "-pubout", "-out", "key.pub"); err != nil {
			t.Fatal(err)
		}
		key, err := readKey(filepath.Join(dir, "key.pem"))
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "holdfast.deb"), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := checksums(dir, key); err != nil {
			t.Fatal(err)
		}
		verify := []string{"dgst", "-sha256", "-verify", "key.pub", "-signature", "SHA256SUMS.sig", "SHA256SUMS"}
		if err := openssl(t, dir, verify...); err != nil {
			t.Error(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "SHA256SUMS"), []byte("changed"), 0o600); err != nil {
			t.Fatal(err)
		}
		if openssl(t, dir, verify...) == nil {
			t.Error("the signature also fits a changed file")
		}
	}
}

func TestRefusedKeys(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, args := range map[string][]string{
		"expected an ECDSA key on P-256": {"genpkey", "-algorithm", "ED25519", "-out", "key.pem"},
		"the key is encrypted":           {"genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-aes256", "-pass", "pass:secret", "-out", "key.pem"},
		"no private key in PEM":          {"rand", "-hex", "-out", "key.pem", "32"},
	} {
		if err := openssl(t, dir, args...); err != nil {
			t.Fatal(err)
		}
		if _, err := readKey(filepath.Join(dir, "key.pem")); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("expected %q, got %v", name, err)
		}
	}
}

func TestReleasable(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	git := func(args ...string) {
		if _, err := output(t.Context(), dir, "git", append([]string{"-c", "user.name=t", "-c", "user.email=t@localhost"}, args...)...); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(version, text string) {
		t.Helper()
		err := releasable(t.Context(), dir, version, "v"+version)
		if text == "" && err != nil || text != "" && (err == nil || !strings.Contains(err.Error(), text)) {
			t.Errorf("%s: expected %q, got %v", version, text, err)
		}
	}
	write("internal/server/member/env.go", "package member\n\nconst Version = \"1.2.3\"\n")
	write("CHANGELOG.md", "# Changes\n\n## 1.2.3, not released yet\n")
	git("init", "-q")
	expect("1.2.3", "not committed")
	git("add", ".")
	git("commit", "-q", "-m", "x")
	expect("1.2.4", "the program says 1.2.3")
	expect("1.2.3", "not released yet")
	write("CHANGELOG.md", "# Changes\n\n## 1.2.3, 2026-12-24\n")
	git("commit", "-q", "-a", "-m", "x")
	expect("1.2.3", "")
	git("tag", "v1.2.3")
	expect("1.2.3", "is there already")
	write("internal/server/member/env.go", "package member\n\nconst Version = \"2.0.0-rc.1\"\n")
	write("CHANGELOG.md", "# Changes\n\n## 2.0.0-rc.1, 2026-12-25\n")
	git("commit", "-q", "-a", "-m", "x")
	expect("2.0.0", "the program says 2.0.0-rc.1")
	expect("2.0.0-rc.1", "")
}

func TestLicenseIsIdentified(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../LICENSE")
	check(t, err)
	p := part{Files: []struct{ Name, Text string }{{"LICENSE", string(text)}}}
	if ids := p.ids(); len(ids) != 1 || ids[0] != "Apache-2.0" {
		t.Errorf("got %v, want Apache-2.0", ids)
	}
}
