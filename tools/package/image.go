package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// The image's user and the place of its data. A new volume gets the owner of the directory in the image.
const (
	imageUser = 65532
	imageHome = "/var/lib/holdfast"
)

// writeImage writes an image from nothing: the binary, etcdutl, CA certificates, a user, a directory for data, licences. The file is an OCI layout and
// has docker's manifest.json too: so `docker load` of every version takes it, and every tool for OCI layouts.
func writeImage(w io.Writer, src source, tree []file, work string) error {
	image, err := makeImage(src, tree)
	if err != nil {
		return err
	}
	dir, err := layout.Write(work, empty.Index)
	if err != nil {
		return err
	}
	tag := "holdfast:" + src.version
	err = dir.AppendImage(image, layout.WithPlatform(v1.Platform{OS: "linux", Architecture: src.arch}), layout.WithAnnotations(map[string]string{
		"org.opencontainers.image.ref.name": src.version,
		"io.containerd.image.name":          "docker.io/library/" + tag,
	}))
	if err != nil {
		return err
	}
	if err := writeDockerManifest(work, image, tag); err != nil {
		return err
	}
	var entries []tar.Header
	data := map[string][]byte{}
	err = filepath.WalkDir(work, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name, err := filepath.Rel(work, path)
		if err != nil {
			return err
		}
		entries = append(entries, tar.Header{Name: name, Mode: 0o644})
		data[name], err = os.ReadFile(path)
		return err
	})
	if err != nil {
		return err
	}
	return writeTar(w, src, entries, data)
}

// makeImage returns the image with two layers: what seldom changes, and the binary with its manual.
func makeImage(src source, tree []file) (v1.Image, error) {
	files := map[string][]byte{
		"etc/passwd":                          fmt.Appendf(nil, "root:x:0:0:root:/:/sbin/nologin\nholdfast:x:%d:%[1]d:Holdfast:%s:/sbin/nologin\n", imageUser, imageHome),
		"etc/group":                           fmt.Appendf(nil, "root:x:0:\nholdfast:x:%d:\n", imageUser),
		"etc/ssl/certs/ca-certificates.crt":   roots(),
		"usr/share/doc/holdfast/LICENSE":      content(tree, "/LICENSE"),
		"usr/share/doc/holdfast/licenses.txt": content(tree, "/third-party-licenses.txt"),
		etcdutlLicenses[1:]:                   content(tree, etcdutlLicenses),
	}
	var entries []tar.Header
	for name := range files {
		entries = append(entries, tar.Header{Name: name, Mode: 0o644})
	}
	slices.SortFunc(entries, func(a, b tar.Header) int { return strings.Compare(a.Name, b.Name) })
	// OpenShift runs images as any user of the group 0. What the server makes in its home is for its user alone.
	entries = append(entries, tar.Header{Name: "tmp/", Mode: 0o1777}, tar.Header{Name: imageHome[1:] + "/", Mode: 0o775, Uid: imageUser},
		tar.Header{Name: imageHome[1:] + "/.config/", Mode: 0o775, Uid: imageUser}) // a volume for the sealing key, apart from the data
	for _, dir := range []string{"consul/config/", "consul/data/"} { // as in Consul's image
		entries = append(entries, tar.Header{Name: dir, Mode: 0o775, Uid: imageUser})
	}
	files[etcdutlPath[1:]] = content(tree, etcdutlPath)
	entries = append(entries, tar.Header{Name: etcdutlPath[1:], Mode: 0o755})
	// The links are relative, so that they also work where a runbook mounts the image on a host.
	for _, name := range []string{"consul", "etcd", "etcdctl"} { // manifests for their images call them by name or by this path
		entries = append(entries, tar.Header{Name: "usr/local/bin/" + name, Linkname: "../../bin/holdfast", Mode: 0o777})
	}
	base, err := layer(src, entries, files)
	if err != nil {
		return nil, err
	}
	program, err := programLayer(src, tree)
	if err != nil {
		return nil, err
	}

	labels := map[string]string{
		"org.opencontainers.image.title":       "Holdfast",
		"org.opencontainers.image.description": summary,
		"org.opencontainers.image.version":     src.version,
		"org.opencontainers.image.revision":    src.commit,
		"org.opencontainers.image.created":     src.time.Format(time.RFC3339),
		"org.opencontainers.image.licenses":    "Apache-2.0",
	}
	image := mutate.MediaType(mutate.ConfigMediaType(empty.Image, types.OCIConfigJSON), types.OCIManifestSchema1)
	history := func(what string) v1.History { return v1.History{Created: v1.Time{Time: src.time}, CreatedBy: what} }
	image, err = mutate.Append(image, mutate.Addendum{Layer: base, History: history("certificates, user, licences, etcdutl")}, mutate.Addendum{Layer: program, History: history("holdfast")})
	if err != nil {
		return nil, err
	}
	config, err := image.ConfigFile()
	if err != nil {
		return nil, err
	}
	config = config.DeepCopy()
	config.Created, config.OS, config.Architecture = v1.Time{Time: src.time}, "linux", src.arch
	// Without the volume declaration, Compose would detach the keys and data of existing containers.
	config.Config = v1.Config{
		User: fmt.Sprintf("%d:%[1]d", imageUser), Entrypoint: []string{"/usr/bin/holdfast"}, Cmd: []string{"server"},
		Env: []string{"PATH=/usr/local/bin:/usr/bin", "HOME=" + imageHome}, WorkingDir: imageHome, Volumes: map[string]struct{}{imageHome: {}},
		ExposedPorts: map[string]struct{}{"2378/tcp": {}, "2379/tcp": {}, "2380/tcp": {}}, StopSignal: "SIGTERM", Labels: labels,
	}
	if image, err = mutate.ConfigFile(image, config); err != nil {
		return nil, err
	}
	return mutate.Annotations(image, labels).(v1.Image), nil
}

// programLayer returns the binary and the manual. The other files in docDir describe the service or
// are in the first layer.
func programLayer(src source, tree []file) (v1.Layer, error) {
	var entries []tar.Header
	data := map[string][]byte{}
	for _, f := range tree {
		_, page, _ := strings.Cut(f.path, docDir)
		if f.path == "/usr/bin/holdfast" || strings.Contains(page, "/") || strings.HasSuffix(page, ".md") {
			entries, data[f.path[1:]] = append(entries, tar.Header{Name: f.path[1:], Mode: int64(f.mode)}), f.data
		}
	}
	return layer(src, entries, data)
}

func layer(src source, entries []tar.Header, data map[string][]byte) (v1.Layer, error) {
	var b bytes.Buffer
	if err := writeTar(&b, src, entries, data); err != nil {
		return nil, err
	}
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil },
		tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
}

// content returns the data of the file whose path ends with name.
func content(tree []file, name string) []byte {
	i := slices.IndexFunc(tree, func(f file) bool { return strings.HasSuffix(f.path, name) })
	return tree[i].data
}

// roots returns Mozilla's root certificates as PEM, for backups to S3. Roots that are trusted with conditions are left out: a file cannot say
// the conditions.
func roots() []byte {
	var b bytes.Buffer
	for r := range bundle.Roots() {
		if r.Constraint == nil {
			b.Write(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: r.Certificate}))
		}
	}
	return b.Bytes()
}

// writeDockerManifest adds the file that `docker load` reads.
func writeDockerManifest(dir string, image v1.Image, tag string) error {
	m, err := image.Manifest()
	if err != nil {
		return err
	}
	blob := func(d v1.Descriptor) string { return "blobs/sha256/" + d.Digest.Hex }
	entry := struct {
		Config   string
		RepoTags []string
		Layers   []string
	}{Config: blob(m.Config), RepoTags: []string{tag}}
	for _, l := range m.Layers {
		entry.Layers = append(entry.Layers, blob(l))
	}
	data, err := json.Marshal([]any{entry})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "manifest.json"), data, 0o644)
}
