package main

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tool runs a program in the repository, or skips the test if the program is missing.
func tool(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := output(t.Context(), "../..", name, args...)
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip(name + " is missing")
	}
	check(t, err)
	return out
}

// realTree runs the script of `make install` with a program that does nothing.
func realTree(t *testing.T, prefix string) []file {
	t.Helper()
	binary, err := exec.LookPath("true")
	check(t, err)
	tree, err := installed(t.Context(), "../..", binary, binary, filepath.Join(t.TempDir(), "tree"), prefix, "others")
	check(t, err)
	if got := string(content(tree, "/third-party-licenses.txt")); got != "others" {
		t.Fatalf("the third-party licenses are %q, want the given text", got)
	}
	return tree
}

func unpack(t *testing.T, write func(io.Writer, source, []file) error, src source, tree []file) map[string][]byte {
	t.Helper()
	var b bytes.Buffer
	check(t, write(&b, src, tree))
	z, err := gzip.NewReader(&b)
	check(t, err)
	return readTar(t, z)
}

func TestEveryCitedPageIsPackaged(t *testing.T) {
	t.Parallel()
	cited := strings.Fields(tool(t, "git", "grep", "-ohIE", `(docs|deploy)/[A-Za-z0-9/._-]+\.(md|json|yaml)`, "--",
		"internal", "deploy", "tools/package/files", ":!*_test.go", ":!*/testdata/*"))
	expect := func(t *testing.T, has func(name string) bool) {
		for _, name := range cited {
			if !has(docDir + name) {
				t.Errorf("%s is cited but not packaged; is it tracked by git?", name)
			}
		}
	}
	local, system := realTree(t, "/usr/local"), realTree(t, "/usr")
	for _, src := range []source{testSource, testSource.on(macOS)} {
		t.Run(src.os, func(t *testing.T) {
			entries := unpack(t, writeTarGz, src, local)
			expect(t, func(name string) bool { return len(entries[src.name()+name]) > 0 })
			if _, has := entries[src.name()+"/lib/holdfast/setup"]; has != (src.os == "linux") {
				t.Errorf("the archive contains the service: %t; want it only on Linux", has)
			}
		})
	}
	t.Run("image", func(t *testing.T) {
		l, err := programLayer(testSource, system)
		check(t, err)
		r, err := l.Uncompressed()
		check(t, err)
		entries := readTar(t, r)
		expect(t, func(name string) bool { return len(entries["usr"+name]) > 0 })
	})
	o := options{root: "../..", dist: t.TempDir()}
	check(t, writeSystemPackages(o, testSource, system))
	for _, c := range [][]string{{"dpkg-deb", "--contents", "holdfast_1.2.3_amd64.deb"}, {"rpm", "-qlp", "holdfast-1.2.3-1.x86_64.rpm"}} {
		t.Run(c[0], func(t *testing.T) {
			list := tool(t, c[0], c[1], filepath.Join(o.dist, c[2]))
			expect(t, func(name string) bool { return strings.Contains(list, "/usr"+name+"\n") })
		})
	}
}

func TestChartArchiveIsComplete(t *testing.T) {
	t.Parallel()
	entries := unpack(t, writeChart, testSource, realTree(t, "/usr/local"))
	for name := range strings.FieldsSeq(tool(t, "git", "-C", "deploy/helm", "ls-files", "holdfast")) {
		if len(entries[name]) == 0 {
			t.Errorf("the archive lacks %s", name)
		}
	}
}

func TestDeploymentFilesNameTheProgramsVersion(t *testing.T) {
	t.Parallel()
	version, err := declaredVersion("../..")
	check(t, err)
	// Image tags and the health reports of members cannot contain "+", and dpkg would take a second
	// hyphen for the start of a revision.
	if !regexp.MustCompile(`^\d+\.\d+\.\d+(-[a-z0-9.]{1,20})?$`).MatchString(version) {
		t.Errorf("the version %q is not X.Y.Z or X.Y.Z-SUFFIX", version)
	}
	lines := tool(t, "git", "grep", "-E", `^(version|appVersion):|imageTag:|HOLDFAST_VERSION:-`, "--", "deploy")
	names := regexp.MustCompile(`[ "-]` + regexp.QuoteMeta(version) + `["}]?$`)
	for line := range strings.SplitSeq(lines, "\n") {
		if !names.MatchString(line) {
			t.Errorf("%s: want the version %s", line, version)
		}
	}
}

func TestCandidatesSortBeforeTheirRelease(t *testing.T) {
	t.Parallel()
	o, src := options{root: "../..", dist: t.TempDir()}, testSource
	var ascending []string
	for _, src.version = range []string{"0.1.0", "1.0.0-dev", "1.0.0-rc.1", "1.0.0-rc.1.dev", "1.0.0-rc.2", "1.0.0"} {
		check(t, writeSystemPackages(o, src, testTree("/usr")))
		ascending = append(ascending, strings.Replace(src.version, "-", "~", 1))
	}
	t.Run("deb", func(t *testing.T) {
		previous := "0"
		for _, want := range ascending {
			if got := tool(t, "dpkg-deb", "--field", filepath.Join(o.dist, "holdfast_"+want+"_amd64.deb"), "Version"); got != want {
				t.Errorf("got the version %s, want %s", got, want)
			}
			tool(t, "dpkg", "--compare-versions", previous, "lt", want)
			previous = want
		}
	})
	t.Run("rpm", func(t *testing.T) {
		previous := "0"
		for _, want := range ascending {
			got := tool(t, "rpm", "-qp", "--queryformat", "%{VERSION}", filepath.Join(o.dist, "holdfast-"+want+"-1.x86_64.rpm"))
			if got != want || tool(t, "rpm", "--eval", `%{lua:print(rpm.vercmp("`+previous+`", "`+got+`"))}`) != "-1" {
				t.Errorf("got the version %s, want %s, which must follow %s", got, want, previous)
			}
			previous = want
		}
	})
}

// Any change to the default configuration, even in a comment, makes dpkg ask whether to replace the
// operator's file. An unattended upgrade then fails, and "yes" discards the cluster's configuration.
func TestDefaultConfigurationIsAsReleased(t *testing.T) {
	data, err := os.ReadFile("files/holdfast.yaml")
	check(t, err)
	if sum := sha256.Sum256(data); hex.EncodeToString(sum[:8]) != "01bde3a77222c308" {
		t.Errorf("files/holdfast.yaml has changed to %x; if that is necessary, mention dpkg's question in the changelog", sum[:8])
	}
}
