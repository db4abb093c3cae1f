package backupcmd

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fsync"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/security/seal"
)

// A default key file is named after its data directory, so a restore into another directory would
// not find the provider that the host uses. The restore therefore copies the provider's location to
// DATA-DIR.kek, where the new member finds it without a flag. The file is not shared, because a KEK
// rotation of the restored member must not affect another member.

// hostKeys describes where a host's members get their key encryption keys (KEKs).
type hostKeys struct {
	userDir string // the user's configuration directory, or ""
	service string // the KEK location of the packaged service, or ""
}

// providerList is a KEK source that names only key providers.
type providerList struct {
	from  string // its location, in the syntax of --seal-kek
	lines []string
}

// readProviders returns the lines of a KEK source that names only key providers. It returns nil for
// any other source, and for a file that this user cannot read.
func readProviders(location string) []string {
	isProvider := func(line string) bool {
		kind, _, _ := strings.Cut(line, ":")
		return keyprovider.Is(kind)
	}
	if isProvider(location) {
		return []string{location}
	}
	path, isFile := strings.CutPrefix(location, "file:")
	if !isFile {
		return nil
	}
	text, err := seal.FileText(path, false)
	if err != nil || !slices.ContainsFunc(text.Lines(), isProvider) {
		return nil
	}
	if slices.ContainsFunc(text.Lines(), func(line string) bool { return !isProvider(line) && !strings.HasPrefix(line, seal.RecoveryKeyPrefix) }) {
		return nil
	}
	return text.Lines()
}

// providers returns the distinct provider lists that the host offers to the new data directory dir.
// It returns nil if dir already has a default key file.
func (h hostKeys) providers(dir string) (lists []providerList) {
	own, folders := []string{dir + ".kek"}, []string{filepath.Dir(dir)}
	if h.userDir != "" {
		folder, sum := filepath.Join(h.userDir, "holdfast", "kek"), sha256.Sum256([]byte(dir))
		own, folders = append(own, filepath.Join(folder, fmt.Sprintf("%s-%x.kek", filepath.Base(dir), sum[:6]))), append(folders, folder)
	}
	if slices.ContainsFunc(own, func(file string) bool { _, err := os.Stat(file); return err == nil }) {
		return nil
	}
	locations := []string{h.service}
	for _, folder := range folders {
		names, _ := fs.Glob(os.DirFS(folder), "*.kek") // the pattern is valid
		for _, name := range names {
			if file := filepath.Join(folder, name); trusted(file) {
				locations = append(locations, "file:"+file)
			}
		}
	}
	for _, location := range locations {
		lines := readProviders(location)
		if lines != nil && !slices.ContainsFunc(lists, func(l providerList) bool { return slices.Equal(l.lines, lines) }) {
			lists = append(lists, providerList{from: location, lines: lines})
		}
	}
	return lists
}

// trusted reports whether file belongs to this user or to root. Another user's file in a shared
// directory must not choose the provider or add a recovery key.
func trusted(file string) bool {
	info, err := os.Lstat(file)
	uid, known := cmdutil.OwnerOf(file)
	return err == nil && info.Mode().IsRegular() && (!known || uid == 0 || uid == os.Geteuid())
}

// inherit makes the new data directory of c use the host's key provider, if the host has a provider
// and c specifies no KEK. It returns the key file that it has created, or "".
func (h hostKeys) inherit(w io.Writer, c *config.Config) (string, error) {
	dir, err := filepath.Abs(c.DataDir)
	if err != nil || c.Seal.KEK != "" || hasKeyring(dir) {
		return "", err
	}
	lists := h.providers(dir)
	if len(lists) == 0 {
		return "", nil
	}
	var choices []string
	for _, l := range lists {
		choices = append(choices, "--seal-kek "+shell.Quote(l.from))
	}
	hint := "repeat the command with " + strings.Join(choices, " or ") + ". To create a key file instead, use --seal-kek file:PATH with a new path"
	if len(lists) > 1 {
		return "", cmdutil.WithHint(errors.New("this host uses several key providers; nothing was restored"), hint)
	}
	file := dir + ".kek"
	if err := writeProviders(file, lists[0].lines); err != nil {
		return "", cmdutil.WithHint(fmt.Errorf("cannot store the location of this host's key provider: %w", err), hint)
	}
	fmt.Fprintf(w, "using this host's key provider, as configured in %s; to choose another key, use --seal-kek\n", cmdutil.Printable(lists[0].from))
	return file, nil
}

func hasKeyring(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, layout.Keyring))
	return !errors.Is(err, fs.ErrNotExist)
}

// writeProviders durably creates a key file that contains lines.
func writeProviders(file string, lines []string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o400)
	if err != nil {
		return err
	}
	_, err = f.WriteString(strings.Join(lines, "\n") + "\n")
	if err := errors.Join(err, f.Sync(), f.Close(), fsync.Dir(filepath.Dir(file))); err != nil {
		return errors.Join(err, os.Remove(file))
	}
	return nil
}
