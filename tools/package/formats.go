package main

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	"github.com/goreleaser/nfpm/v2/rpm"
)

// rpmArch has the architectures that are packaged, with rpm's names for them.
var rpmArch = map[string]string{"amd64": "x86_64", "arm64": "aarch64"}

// docDir contains the manual. It is relative to the prefix.
const docDir = "/share/doc/holdfast/"

const (
	summary     = "secure control plane for a cluster: store, discovery, certificates, keys"
	description = summary + `
One binary that gives a cluster a strongly consistent store that speaks etcd
v3, discovery that speaks Consul, a certificate authority and encryption at
rest. The package starts a secured member as a service.`
)

// writeSystemPackages writes the deb and the rpm.
func writeSystemPackages(o options, src source, tree []file) error {
	work, err := os.MkdirTemp("", "holdfast-files-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	for _, p := range []struct {
		to     nfpm.Packager
		name   string
		rename map[string]string // the distributions differ in some places
		needs  []string
	}{
		{deb.Default, fmt.Sprintf("holdfast_%s_%s.deb", strings.Replace(src.version, "-", "~", 1), src.arch), map[string]string{
			"/usr/share/zsh/site-functions/_holdfast": "/usr/share/zsh/vendor-completions/_holdfast",
			"/usr/share/doc/holdfast/LICENSE":         "/usr/share/doc/holdfast/copyright",
		}, []string{"passwd"}},
		{rpm.DefaultRPM, fmt.Sprintf("holdfast-%s-1.%s.rpm", strings.Replace(src.version, "-", "~", 1), rpmArch[src.arch]), nil, []string{"/usr/sbin/useradd", "/usr/bin/getent"}},
	} {
		contents, err := stage(work, src, tree, p.rename)
		if err != nil {
			return err
		}
		script := func(name string) string { return filepath.Join(o.root, "tools/package/files", name) }
		info := nfpm.WithDefaults(&nfpm.Info{
			Name: "holdfast", Arch: src.arch, Platform: "linux", Version: src.version, Section: "net", Priority: "optional",
			Maintainer: "The Holdfast project", Vendor: "The Holdfast project", Description: description, License: "Apache-2.0", MTime: src.time,
			DisableGlobbing: true,
			Overridables: nfpm.Overridables{
				Contents: contents, Depends: p.needs, Umask: 0o022,
				Scripts: nfpm.Scripts{PostInstall: script("postinst"), PreRemove: script("prerm"), PostRemove: script("postrm")},
				RPM:     nfpm.RPM{BuildHost: "localhost", Summary: summary},
			},
		})
		if p.to == deb.Default {
			info.Scripts.PreInstall = script("preinst")
		}
		if err := nfpm.Validate(info); err != nil {
			return err
		}
		if err := writeFile(filepath.Join(o.dist, p.name), func(w io.Writer) error { return p.to.Package(info, w) }); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return nil
}

// stage writes the files below work, from where nfpm reads them. The configuration is there twice: setup needs the second one, because dpkg does
// not bring back a configuration file that somebody has removed.
func stage(work string, src source, tree []file, rename map[string]string) (files.Contents, error) {
	var contents files.Contents
	for i, f := range tree {
		to := f.path
		if new := rename[to]; new != "" {
			to = new
		}
		from := filepath.Join(work, fmt.Sprint(i))
		if err := os.WriteFile(from, f.data, 0o600); err != nil {
			return nil, err
		}
		add := func(to, kind string) {
			contents = append(contents, &files.Content{Source: from, Destination: to, Type: kind,
				FileInfo: &files.ContentFileInfo{Owner: "root", Group: "root", Mode: f.mode, MTime: src.time}})
		}
		// rpm removes only the directories that a package lists.
		for dir := path.Dir(to); strings.Contains(dir+"/", docDir) && !contents.ContainsDestination(dir); dir = path.Dir(dir) {
			contents = append(contents, &files.Content{Destination: dir, Type: files.TypeDir,
				FileInfo: &files.ContentFileInfo{Owner: "root", Group: "root", Mode: 0o755, MTime: src.time}})
		}
		add(to, files.TypeFile)
		if to == "/usr/lib/holdfast/holdfast.yaml" {
			add("/etc/holdfast/holdfast.yaml", files.TypeConfigNoReplace)
		}
	}
	return contents, nil
}

// writeTarGz writes an archive for `tar --strip-components=1 -C /usr/local`.
func writeTarGz(w io.Writer, src source, tree []file) error {
	if src.os != "linux" { // leave out the service and its description
		tree = slices.DeleteFunc(slices.Clone(tree), func(f file) bool {
			return strings.HasPrefix(f.path, "/usr/local/lib/") || f.path == "/usr/local"+docDir+"README"
		})
	}
	return writeArchive(w, src, tree, "/usr/local/", src.name())
}

// writeChart writes the Helm chart in the layout of `helm package`.
func writeChart(w io.Writer, src source, tree []file) error {
	return writeArchive(w, src, tree, "/usr/local"+docDir+"deploy/helm/holdfast/", "holdfast")
}

// writeArchive compresses the files below dir, and names that directory top.
func writeArchive(w io.Writer, src source, tree []file, dir, top string) error {
	var entries []tar.Header
	data := map[string][]byte{}
	for _, f := range tree {
		if name, ok := strings.CutPrefix(f.path, dir); ok {
			name = path.Join(top, name)
			entries, data[name] = append(entries, tar.Header{Name: name, Mode: int64(f.mode)}), f.data
		}
	}
	z, err := gzip.NewWriterLevel(w, gzip.BestCompression)
	if err != nil {
		return err
	}
	return errors.Join(writeTar(z, src, entries, data), z.Close())
}

// writeTar writes files with the directories above them, all of the commit's time. An entry without data that ends with a slash is a directory.
func writeTar(w io.Writer, src source, entries []tar.Header, data map[string][]byte) error {
	t := tar.NewWriter(w)
	made := map[string]bool{".": true, "/": true}
	var parents func(string) error
	parents = func(dir string) error {
		if made[dir] {
			return nil
		}
		made[dir] = true
		if err := parents(path.Dir(dir)); err != nil {
			return err
		}
		return t.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: dir + "/", Mode: 0o755, ModTime: src.time})
	}
	for _, h := range entries {
		clean := path.Clean(h.Name)
		if err := parents(path.Dir(clean)); err != nil {
			return err
		}
		h.ModTime, h.Size, h.Typeflag = src.time, int64(len(data[h.Name])), tar.TypeReg
		if strings.HasSuffix(h.Name, "/") {
			h.Typeflag, made[clean] = tar.TypeDir, true
		}
		if h.Linkname != "" {
			h.Typeflag = tar.TypeSymlink
		}
		if err := t.WriteHeader(&h); err != nil {
			return err
		}
		if _, err := t.Write(data[h.Name]); err != nil {
			return err
		}
	}
	return t.Close()
}
