package authn

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// filesOf expands name to a list of files. DIR/* expands to all files in a directory of CA
// certificates (Consul's ca_path). Hidden files and subdirectories, which Kubernetes adds to
// mounted volumes, are skipped.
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
		return nil, fmt.Errorf("%s: the directory contains no CA certificates", dir)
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
