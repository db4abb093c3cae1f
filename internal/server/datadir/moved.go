package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/shell"
)

var errKeyLeftBehind = fault.New(fault.Conflict, "the key file is not where the data directory expects it")

// recordKeyPath notes where the key file is, so that a member can name the file after its directory
// was moved. The note is an extended attribute, because it must be readable without the key, and
// earlier releases report a plaintext file as unrelated or corrupt.
func (d *Dir) recordKeyPath() {
	path := ""
	if d.key.provider == "file" && !d.key.inside {
		path = d.key.at
	}
	setKeyPath(d.Path(layout.Lock), path)
}

// adviseMoved adds a hint to err if the key file may have stayed behind when the directory was moved.
// The recorded path is not authenticated, so the member only shows it.
func (d *Dir) adviseMoved(err error) error {
	if !isWrongKey(err) || fault.From(err).Hint != "" || d.key.provider != "file" {
		return err
	}
	was, missing := keyPath(d.Path(layout.Lock)), errors.Is(err, fs.ErrNotExist)
	moved := filepath.IsAbs(was) && was != d.key.at
	mayHaveMoved := was == "" && !d.key.configured && d.knownPlacement(d.key).Ephemeral == ""
	inside := d.key.sibling(d.Path(insideName))
	switch {
	case moved && missing:
		return fault.Advise(err, errKeyLeftBehind.WithHint("at the last start, the key file was %q; if the data directory was moved, copy that file to %s, with its owner and mode. Otherwise, pass --seal-kek %s",
			was, d.key.at, shell.Quote("file:"+was)))
	case moved: // a copy would overwrite another directory's key
		return fault.Advise(err, errKeyLeftBehind.WithHint("at the last start, the key file was %q; name that file in --seal-kek file:PATH", was))
	case mayHaveMoved && missing && inside.exists():
		return fault.Advise(err, errKeyLeftBehind.WithHint("the data directory contains a key file; start with --seal-kek %s", shell.Quote(inside.String())))
	case mayHaveMoved && missing:
		return fault.Advise(err, errKeyLeftBehind.WithHint("if the data directory was moved, copy its key file to %s. The file is PREVIOUS-DIRECTORY.kek, or is in ~/.config/holdfast/kek of the previous user", d.key.at))
	}
	return err
}
