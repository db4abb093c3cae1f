package applycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// Deleting an entry from a file revokes nothing, because the file may be truncated. The run must not
// succeed either, so the cluster records which files have declared each subject and grant.

const (
	// maxFiles limits the files in one record, because a script may use a new name for every run.
	maxFiles = 8
	// recordsPerRequest keeps a request below the admin API's limit.
	recordsPerRequest = 100
)

// source identifies a file across its versions.
type source struct {
	name     string // in the records that the run writes
	path     string // the name in the records of a watcher of the same file
	explicit bool   // the name is from --name
}

func (o *options) source() source {
	if o.name != "" {
		return source{name: o.name, explicit: true}
	}
	if o.file == "-" {
		return source{name: cmdutil.StandardInput}
	}

	path, err := filepath.Abs(o.file)
	if err != nil {
		path = o.file
	}
	if o.watch {
		// A watcher's path is stable, and the Helm chart's apply.yaml is not an admin's apply.yaml.
		return source{name: path, path: path}
	}
	// The directory differs between hosts, and between checkouts of a repository.
	return source{name: filepath.Base(path), path: path}
}

func (from source) is(f admintypes.DeclaringFile) bool {
	return f.Name == from.name || f.Name == from.path
}

// lacks reports whether f records that the entry is missing from this file.
func (from source) lacks(f admintypes.DeclaringFile) bool {
	return from.is(f) && isMissing(f)
}

// declaredEntries returns the subjects and grants of f under the names of their records. The value
// is false for an entry that is marked as absent.
func (f *file) declaredEntries() map[string]bool {
	entries := map[string]bool{}
	for name, e := range f.Subjects {
		entries[admintypes.SubjectEntry+name] = !e.Absent
	}
	for name, e := range f.Grants {
		entries[admintypes.GrantEntry+pkitypes.GrantID(name)] = !e.Absent
	}
	return entries
}

// activeEntries maps the record of each subject and grant that gives access to its name in a file.
func (s *state) activeEntries() map[string]string {
	entries := map[string]string{}
	for _, i := range s.access.Identities {
		if i.Managed {
			entries[admintypes.SubjectEntry+i.Name] = admintypes.SubjectEntry + i.Name
		}
	}
	for id, g := range s.grants {
		if g.Active(s.now) { // a grant without uses left still renews its certificates
			entries[admintypes.GrantEntry+id] = admintypes.GrantEntry + cmp.Or(g.Name, id)
		}
	}
	return entries
}

// earlierNames returns the names under which earlier versions of a file are recorded. A file with an
// unknown name may have been renamed or piped, so it succeeds every file with which it shares an entry.
func (s *state) earlierNames(declared map[string]bool, from source) map[string]bool {
	names := map[string]bool{from.name: true, from.path: true}
	if from.explicit {
		return names
	}
	for _, files := range s.declarations {
		if from.name != cmdutil.StandardInput && slices.ContainsFunc(files, from.is) {
			return names
		}
	}

	for entry, present := range declared {
		if !present {
			continue // a file that only removes an entry is no version of the file that declared it
		}
		for _, f := range s.declarations[entry] {
			names[f.Name] = true
		}
	}
	return names
}

// compareDeclarations returns the entries that an earlier version of f has declared, that f lacks, and
// that still give access. It also returns the change that brings the records up to date.
func (s *state) compareDeclarations(f *file, from source) (missing []item, change admintypes.Declarations) {
	missing = []item{}
	if s.declarations == nil {
		return missing, change
	}
	declared := f.declaredEntries()
	active := s.activeEntries()
	earlier := s.earlierNames(declared, from)
	wasDeclared := func(files []admintypes.DeclaringFile) bool {
		return slices.ContainsFunc(files, func(f admintypes.DeclaringFile) bool { return earlier[f.Name] })
	}
	update := func(entry string, files []admintypes.DeclaringFile) {
		files = trimFiles(files)
		if !slices.Equal(files, s.declarations[entry]) {
			change.Entries = append(change.Entries, admintypes.Declaration{Entry: entry, Files: files})
		}
	}

	// An entry that has returned to this file is still missing from the others. This file may be an
	// outdated copy of them, so only --forget says that the entry has moved.
	declaresAny := false
	for entry, present := range sorted(declared) {
		if !present {
			continue
		}
		declaresAny = true
		files := slices.DeleteFunc(slices.Clone(s.declarations[entry]), from.lacks)
		if !slices.ContainsFunc(files, from.is) {
			files = append(files, admintypes.DeclaringFile{Name: from.name})
		}
		update(entry, files)
	}

	for entry, name := range sorted(active) {
		if _, inFile := declared[entry]; inFile {
			continue
		}
		files, recorded := s.declarations[entry]
		// Only apply creates grants with a name. Earlier releases did not record the file.
		namedGrant := name != entry
		if !wasDeclared(files) && (recorded || !namedGrant || !declaresAny || from.explicit) {
			continue
		}

		missing = append(missing, missingItem(name))
		if !slices.ContainsFunc(files, from.lacks) {
			files = slices.DeleteFunc(slices.Clone(files), from.is)
			update(entry, append(files, admintypes.DeclaringFile{Name: from.name, Missing: s.now.UTC()}))
		}
	}

	// The record of an entry whose access has ended would apply to a new subject with the same name.
	// Other files' records remain, because their runs may be about to create the entry.
	for entry, files := range sorted(s.declarations) {
		present, inFile := declared[entry]
		if active[entry] == "" && !present && (inFile || len(files) == 0 || wasDeclared(files)) {
			change.Delete = append(change.Delete, entry)
		}
	}
	return missing, change
}

func isMissing(f admintypes.DeclaringFile) bool { return !f.Missing.IsZero() }

// trimFiles drops the oldest files beyond maxFiles, but keeps the newest file and prefers to keep
// the files that lack the entry, because they make the status fail.
func trimFiles(files []admintypes.DeclaringFile) []admintypes.DeclaringFile {
	for len(files) > maxFiles {
		older := files[:len(files)-1]
		i := slices.IndexFunc(older, func(f admintypes.DeclaringFile) bool { return !isMissing(f) })
		i = max(i, 0)
		files = slices.Delete(files, i, i+1)
	}
	return files
}

func missingItem(entry string) item {
	return item{Entry: entry, Details: []string{
		"it was declared earlier, and still has access",
		"to remove it, declare it with `absent: true`",
		"to keep it, declare it in this file again, or run `holdfast apply --forget " + shell.Quote(entry) + "`",
	}}
}

// withoutEntries removes the entries of other from list.
func withoutEntries(list, other []item) []item {
	entries := map[string]bool{}
	for _, i := range other {
		entries[i.Entry] = true
	}
	return slices.DeleteFunc(list, func(i item) bool { return entries[i.Entry] })
}

// readDeclarations returns nil if the member runs a release without the records.
func readDeclarations(ctx context.Context, c api.Caller) (map[string][]admintypes.DeclaringFile, error) {
	list, err := api.ListDeclarations.UpTo(userfile.MaxData).Call(ctx, c, api.None{})
	if errors.Is(err, admintypes.ErrNoRoute) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	records := map[string][]admintypes.DeclaringFile{}
	for _, d := range list.Entries {
		records[d.Entry] = d.Files
	}
	return records, nil
}

func writeDeclarations(ctx context.Context, c api.Caller, change admintypes.Declarations) error {
	var requests []admintypes.Declarations
	for some := range slices.Chunk(change.Entries, recordsPerRequest) {
		requests = append(requests, admintypes.Declarations{Entries: some})
	}
	for some := range slices.Chunk(change.Delete, recordsPerRequest) {
		requests = append(requests, admintypes.Declarations{Delete: some})
	}

	for _, r := range requests {
		if _, err := api.SetDeclarations.Call(ctx, c, r); err != nil {
			return fmt.Errorf("cannot record which entries the files declare: %w", err)
		}
	}
	return nil
}

// forgetEntries implements --forget. It keeps a record without files, because a named grant without
// any record counts as declared by an earlier release.
func (o *options) forgetEntries(cmd *cobra.Command) error {
	ctx := cmd.Context()
	if err := await(ctx, &o.target, &file{}, o.wait, cmd.ErrOrStderr()); err != nil {
		return err
	}
	s, err := readState(ctx, &o.target)
	if err != nil {
		return err
	}

	active := s.activeEntries()
	var change admintypes.Declarations
	var text strings.Builder
	for _, name := range slices.Compact(slices.Sorted(slices.Values(o.forget))) {
		entry := name
		if grant, ok := strings.CutPrefix(name, admintypes.GrantEntry); ok {
			entry = admintypes.GrantEntry + pkitypes.GrantID(grant)
		}
		if active[entry] == "" {
			return cmdutil.WithHint(fmt.Errorf("--forget %q: the cluster has no such subject or active grant", name),
				"specify the entry as `holdfast apply --check` prints it, such as subjects.NAME or grants.NAME")
		}
		change.Entries = append(change.Entries, admintypes.Declaration{Entry: entry})
		fmt.Fprintf(&text, "%s keeps its access, and belongs to no file until a file declares it\n", active[entry])
	}

	if err := writeDeclarations(ctx, &o.target, change); err != nil {
		return err
	}
	return cmdutil.PrintResult(cmd, map[string][]string{"forgotten": o.forget}, "%s", &text)
}
