package consulcmd

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"net/http"
	"os"
	"slices"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/consul/consulfile"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
)

const snapshotUsage = `snapshot save|restore|inspect [flags] FILE`

const snapshotHelp = `
save     Write the KV entries, catalog, sessions and ACLs to FILE. The file is
         not encrypted, so anyone who can read it can read every value and
         use every token.
restore  Replace the data of the running cluster with the content of FILE.
inspect  Summarize the content of FILE. No agent is needed.

For an encrypted backup that restores to a new cluster, use
"holdfast backup create".
`

// consulSnapshot saves, restores and inspects Consul snapshots.
func consulSnapshot(args []string, std streams) error {
	err := runSnapshot(args, std)
	if errors.Is(err, flag.ErrHelp) {
		fmt.Fprint(std.err, snapshotHelp)
	}
	return err
}

func runSnapshot(args []string, std streams) error {
	set, c := clientFlags("snapshot")
	usage := func() error { return parse(set, nil, std, snapshotUsage, 1, 1) }
	if len(args) == 0 {
		return usage()
	}
	switch args[0] {
	case "save", "restore", "inspect":
	default:
		return parse(set, args, std, snapshotUsage, math.MaxInt, -1)
	}
	if err := parse(set, args[1:], std, snapshotUsage, 1, 1); err != nil {
		return err
	}
	switch name := set.Arg(0); args[0] {
	case "save":
		return c.saveSnapshot(name, std)
	case "restore":
		return c.restoreSnapshot(name, std)
	default:
		return inspectSnapshot(name, std)
	}
}

// saveSnapshot writes a snapshot to a file. The file is renamed to its final name only after the
// snapshot is complete and its checksums are verified.
func (c *consulClient) saveSnapshot(name string, std streams) (err error) {
	answer, err := c.snapshot(http.MethodGet, nil)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	var index uint64
	err = atomicfile.Writer{Suffix: ".part", Visible: true}.Write(name, func(part *os.File) error {
		if _, err := io.Copy(part, answer.Body); err != nil {
			return fmt.Errorf("failed to receive the snapshot: %w", err)
		}
		s, err := readSnapshot(part.Name())
		if err == nil {
			index = s.Meta.Index
		}
		return err
	})
	if failed, ok := err.(*fs.PathError); ok {
		return fmt.Errorf("%s cannot be written: %w", name, failed.Err)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(std.out, "Saved and verified snapshot to index %d\n", index)
	return nil
}

func (c *consulClient) restoreSnapshot(name string, std streams) error {
	f, err := userfile.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	answer, err := c.snapshot(http.MethodPut, f)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if _, err := io.Copy(std.err, answer.Body); err != nil {
		return err
	}
	fmt.Fprintln(std.out, "Restored snapshot")
	return nil
}

func readSnapshot(name string) (*consulfile.Snapshot, error) {
	f, err := userfile.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return consulfile.Read(f, math.MaxInt64)
}

func inspectSnapshot(name string, std streams) error {
	s, err := readSnapshot(name)
	if err != nil {
		return err
	}
	w := cmdutil.NewTableWithGap(std.out, 6)
	w.Printf("ID\t%s\nSize\t%d\nIndex\t%d\nTerm\t%d\nVersion\t%d\n\nType\tCount\n----\t----\n", s.Meta.ID, s.Meta.Size, s.Meta.Index, s.Meta.Term, s.Meta.Version)
	count := map[catalog.Verb]int{}
	for i := range s.Ops {
		count[s.Ops[i].Verb]++
	}
	for _, of := range []struct {
		verb catalog.Verb
		name string
	}{{catalog.NodeSet, "nodes"}, {catalog.ServiceSet, "services"}, {catalog.CheckSet, "checks"}, {catalog.SessionCreate, "sessions"}, {catalog.KVSet, "keys"}} {
		w.Printf("%s\t%d\n", of.name, count[of.verb])
	}
	acls := map[access.Kind]int{}
	for _, o := range s.ACLs {
		acls[o.Kind()]++
	}
	for _, of := range []struct {
		kind access.Kind
		name string
	}{{access.KindToken, "tokens"}, {access.KindPolicy, "policies"}, {access.KindRole, "roles"}, {access.KindAuthMethod, "auth methods"}, {access.KindBindingRule, "binding rules"}} {
		if len(s.ACLs) > 0 {
			w.Printf("ACL %s\t%d\n", of.name, acls[of.kind])
		}
	}
	if _, _, err := s.ACLChange(""); err != nil {
		fmt.Fprintf(std.err, "warning: Holdfast would refuse to restore this snapshot: %s\n", printableLines(cmdutil.HintOf(err)))
	}
	for _, what := range slices.Sorted(maps.Keys(s.Skipped)) {
		w.Printf("%s\t%d (not restored by Holdfast)\n", what, s.Skipped[what])
	}
	return w.Flush()
}
