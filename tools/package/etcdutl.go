package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
)

// etcd's restore procedure runs etcdutl, which kubeadm nodes have only in the etcd image. The program
// cannot be linked into Holdfast, because both register the same protobuf names.
const (
	etcdutlModule   = "go.etcd.io/etcd/etcdutl/v3"
	etcdutlPath     = "/usr/local/bin/etcdutl"
	etcdutlLicenses = "/usr/share/doc/etcdutl/licenses.txt"
)

// buildEtcdutl builds the version that tools/etcdutl pins, writes its SBOM, and returns its files for
// the image.
func buildEtcdutl(ctx context.Context, o options, src source, work, sbom string) ([]file, error) {
	module, binary := filepath.Join(o.root, "tools", "etcdutl"), filepath.Join(work, "etcdutl")
	if err := goBuild(ctx, module, etcdutlModule, "", src, binary); err != nil {
		return nil, err
	}
	version, err := output(ctx, module, "go", "list", "-m", "-f", "{{.Version}}", etcdutlModule)
	if err != nil {
		return nil, err
	}
	parts, err := readParts(ctx, o.root, "tools/etcdutl", binary, "-program", "etcdutl, which has the Apache License 2.0,")
	if err != nil {
		return nil, err
	}
	err = writeFile(sbom, func(w io.Writer) error {
		return parts.writeSBOM(w, src, binary, component{"etcdutl", version, "etcd's tool for snapshots"})
	})
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(binary)
	return []file{{etcdutlPath, 0o755, data}, {etcdutlLicenses, 0o644, []byte(parts.Text)}}, err
}
