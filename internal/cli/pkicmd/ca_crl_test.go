package pkicmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/base/atomicfile"
)

// TestListForm: a list keeps the format of an existing file; otherwise the name decides.
func TestListForm(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, content := range map[string]string{"was-pem.crl": "text\n-----BEGIN X509 CRL-----\n", "was-der.pem": "0\x82", "empty.crl": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{
		"was-pem.crl": "pem", "was-der.pem": "der", "empty.crl": "der", "new.crl": "der", "new.CRL": "der", "new.der": "der", "new.pem": "pem", "new": "pem", "new.crl.pem": "pem",
	} {
		if got := defaultCRLFormat(filepath.Join(dir, name)); got != want {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// TestReplaceFile: only regular files are replaced, also through links.
func TestReplaceFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file, link := filepath.Join(dir, "list"), filepath.Join(dir, "link")
	if err := errors.Join(os.WriteFile(file, []byte("old"), 0o600), os.Symlink("list", link), atomicfile.Export(link, []byte("new"))); err != nil {
		t.Fatal(err)
	}
	if data, err := os.ReadFile(file); err != nil || string(data) != "new" {
		t.Errorf("behind a link there is %q, %v", data, err)
	}
	if to, err := os.Readlink(link); err != nil || to != "list" {
		t.Errorf("the link leads to %q, %v", to, err)
	}
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	pipe := fmt.Sprintf("/dev/fd/%d", in.Fd())
	if form := defaultCRLFormat(pipe); form != "pem" {
		t.Errorf("a pipe gets %s", form)
	}
	if err := errors.Join(atomicfile.Export(pipe, []byte("new")), in.Close()); err != nil {
		t.Fatal(err)
	}
	if data, err := io.ReadAll(out); err != nil || string(data) != "new" {
		t.Errorf("the pipe gives %q, %v", data, err)
	}
}
