package authn

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// filesOf returns the files that a name stands for. DIR/* stands for all files in a directory of CA certificates (Consul's ca_path), without
// hidden files and subdirectories, which Kubernetes puts into a mounted volume.
func filesOf(name string) ([]string, error) {
	if filepath.Base(name) != "*" {
		return []string{name}, nil
	}
	dir := filepath.Dir(name)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var files []string
	for _, e := range entries {
		if !e.IsDir() && !strings.HasPrefix(e.Name(), ".") {
			files = append(files, filepath.Join(dir, e.Name()))
		}
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("%s: the directory has no CA certificate", dir)
	}
	return files, nil
}

// readCAs returns the certificates in a PEM file or, for DIR/*, in the files of a directory.
func readCAs(name string) (all []*x509.Certificate, err error) {
	files, err := filesOf(name)
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		certs, err := readAnchors(file)
		if err != nil {
			return nil, err
		}
		all = append(all, certs...)
	}
	return all, nil
}
