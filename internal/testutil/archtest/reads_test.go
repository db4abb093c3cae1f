package archtest

import (
	"go/ast"
	"slices"
	"testing"
)

// directReads are the functions that bypass internal/base/userfile, by package.
var directReads = map[string][]string{
	"os":                 {"ReadFile", "Open"},
	"go.yaml.in/yaml/v4": {"NewDecoder", "Unmarshal", "NewLoader", "Load"},
}

// ownFiles are the files, or packages, that may use directReads, because what they open is not
// written by users.
var ownFiles = map[string]string{
	"internal/base/userfile":                 "the front end itself",
	"internal/base/faultinject":              "switches of laboratory builds",
	"internal/security/keyfile":              "locks a directory",
	"internal/etcd/etcdimport":               "etcd's binary files, read in pieces",
	"internal/server/datadir/aside.go":       "the keyring",
	"internal/server/datadir/key_file.go":    "opens a key file only to sync it",
	"internal/server/datadir/etcd.go":        "etcd's database",
	"internal/base/mounts":                   "/proc",
	"internal/clients/consulrun/child.go":    "/proc",
	"internal/backup/sandbox.go":             "/proc",
	"internal/server/rebuild/mounted.go":     "/proc",
	"internal/clients/loadgen/process.go":    "/proc",
	"internal/base/contexts/lock_unix.go":    "locks a directory",
	"internal/base/contexts/claim.go":        "locks an empty file",
	"internal/server/logs/rotate.go":         "compresses its own log",
	"internal/backup/blobstore/directory.go": "streams of backup files",
	"internal/server/service/stage.go":       "directories, and its own copies of credentials",
	"internal/server/service/unit.go":        "locks a directory",
	"internal/clients/caimport/database.go":  "lists a directory",
}

// TestUserFilesHaveOneReader keeps out readers with limits, encodings and errors of their own.
func TestUserFilesHaveOneReader(t *testing.T) {
	t.Parallel()
	tr := load(t)
	for _, s := range tr.written() {
		if s.test || within(s.pkg, "internal/testutil") || ownFiles[s.pkg] != "" {
			continue
		}
		imports := s.imports()
		is := func(n ast.Node, pkg string, names ...string) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok {
				return false
			}
			x, ok := sel.X.(*ast.Ident)
			return ok && x.Name == imports[pkg] && slices.Contains(names, sel.Sel.Name)
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			for pkg, names := range directReads {
				if is(n, pkg, names...) && ownFiles[s.name] == "" {
					t.Errorf("%s: read what users write with internal/base/userfile; list a reader of Holdfast's own files in ownFiles", tr.fset.Position(n.Pos()))
				}
			}
			// A command reads nothing whole but the body of an answer.
			if call, ok := n.(*ast.CallExpr); ok && within(s.pkg, "internal/cli") && is(call.Fun, "io", "ReadAll") && !mentions(call, "Body") {
				t.Errorf("%s: read standard input and files with userfile.Read or ReadTextFrom", tr.fset.Position(n.Pos()))
			}
			if sel, ok := n.(*ast.SelectorExpr); ok && sel.Sel.Name == "DurationVar" && !is(n, module+"internal/cli/cmdutil", "DurationVar") {
				t.Errorf("%s: define the flag with cmdutil.DurationVar, which accepts days", tr.fset.Position(n.Pos()))
			}
			return true
		})
	}
}

func mentions(n ast.Node, name string) (found bool) {
	ast.Inspect(n, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok && id.Name == name {
			found = true
		}
		return !found
	})
	return found
}
