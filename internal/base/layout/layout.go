// Package layout declares every file of a data directory. Package datadir derives from these
// declarations which files it verifies, re-encrypts, sets aside and deletes, and refuses to store an
// undeclared file. `make docs` generates docs/formats/data-directory.md from them.
package layout

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

// File describes a file or subdirectory. The zero File describes a file that is not Holdfast's.
type File struct {
	Name      string // relative to the data directory; {N} is a number, and any other {WORD} is any text
	Encrypted bool
	SetAside  SetAside
	Restore   Restore
	Entries   *regexp.Regexp // of a directory, the names that are Holdfast's; nil means all names
	Purpose   string         // Markdown

	pattern *regexp.Regexp // nil unless Name has a variable part
}

// SetAside says what happens to a file when the data is set aside.
type SetAside int

const (
	Pin   SetAside = iota // it stays, and the data moves into a subdirectory
	Stay                  // it stays
	Move                  // it moves with the data
	Copy                  // both directories have it afterward
	Share                 // it moves, but a Consul server keeps a copy for its next member
)

// Restore says what a restore or an import does with a file.
type Restore int

const (
	Keep     Restore = iota // it is not changed
	Drop                    // the restored member starts without it
	Recreate                // it is written again if the restored member needs it
)

var declared = new([]File) // complete once the package is initialized

// declare adds f to the table. It returns the file's name within its directory, up to the variable part.
func declare(f File) string {
	prefix, _, variable := strings.Cut(f.Name, "{")
	if variable {
		numbered := strings.Replace(regexp.QuoteMeta(f.Name), `\{N\}`, `(0|[1-9][0-9]*)`, 1)
		f.pattern = regexp.MustCompile(`(?s)^` + regexp.MustCompile(`\\\{\w+\\\}`).ReplaceAllString(numbered, `.*`) + `$`)
	}
	*declared = append(*declared, f)
	return prefix[strings.LastIndex(prefix, "/")+1:]
}

// sealed declares a small encrypted file in the directory Sealed.
func sealed(name string, restore Restore, purpose string) string {
	return declare(File{Name: path.Join(Sealed, name), Encrypted: true, SetAside: Share, Restore: restore, Purpose: purpose})
}

// With returns the declared names in dir that are set aside in the given way.
func With(how SetAside, dir string) (names []string) {
	for _, f := range *declared {
		if f.SetAside == how && path.Dir(f.Name) == dir {
			names = append(names, f.Name)
		}
	}
	return names
}

// Lookup returns the first declaration that matches a path relative to the data directory. A copy
// that a user or an editor has made of a file matches nothing.
func Lookup(elem ...string) File {
	name := path.Join(elem...)
	if strings.HasSuffix(name, "~") || slices.Contains([]string{".bak", ".old", ".orig", ".save", ".copy", ".swp"}, path.Ext(name)) {
		return File{}
	}
	for _, f := range *declared {
		if f.Name == name || f.pattern != nil && f.pattern.MatchString(name) {
			return f
		}
	}
	return File{}
}
