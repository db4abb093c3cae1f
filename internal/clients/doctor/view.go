package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// view is the file system as a process sees it.
type view struct {
	inside bool // the view belongs to a container, so paths outside its mounts are unavailable
	mounts []mount
}

// mount describes what is mounted at a path. If several mounts cover a path, the longest match
// takes precedence. Ties are resolved in favor of the most recent mount.
type mount struct {
	inside  string
	outside string // source file, directory or embedded file; empty if unavailable
	state   mountState
}

type mountState uint8

const (
	mounted   mountState = iota
	emptied              // a directory that contains only other mounts
	generated            // written by a command, with unknown content
)

func (v *view) add(m mount) {
	m.inside = path.Clean(m.inside)
	v.mounts = append(v.mounts, m)
}

// covering returns the mount that contains a path, and the rest of the path.
func (v *view) covering(ref string) (best mount, rest string, ok bool) {
	for _, m := range v.mounts {
		if after, found := below(ref, m.inside); found && len(m.inside) >= len(best.inside) {
			best, rest, ok = m, after, true
		}
	}
	return best, rest, ok
}

func below(name, dir string) (rest string, ok bool) {
	if name == dir {
		return "", true
	}
	return strings.CutPrefix(name, strings.TrimSuffix(dir, "/")+"/")
}

// path resolves ref relative to the working directory of the process.
func (p *process) path(ref string) string {
	if path.IsAbs(ref) || p.dir == "" && !p.view.inside {
		return path.Clean(ref)
	}
	return path.Join(cmp.Or(p.dir, "/"), ref)
}

// locate returns the local name of a file or directory that a process references, if it is
// available.
func (x *audit) locate(p *process, ref word) (name string, ok bool) {
	if ref.text == "" || !x.spend(len(p.view.mounts), ref.at) {
		return "", false
	}
	target := p.path(ref.text)
	m, rest, covered := p.view.covering(target)
	switch {
	case covered && m.state != mounted:
		return "", false
	case covered && m.outside != "":
		name = filepath.Join(m.outside, rest)
	case covered || p.view.inside || unresolved(target):
		return x.matchArgument(target, ref.at)
	default:
		name = x.resolveHostPath(target, ref.at)
	}
	if _, inside := x.embedded[name]; inside {
		return name, true
	}
	other, isNamed := x.matchArgument(name, ref.at)
	if isNamed && x.maybeOtherHost(name, ref.at) {
		return other, true
	}
	if _, err := x.stat(name); !errors.Is(err, fs.ErrNotExist) {
		return name, true
	}
	return other, isNamed
}

// resolveHostPath returns the local name of a host path. A relative path is resolved against the
// directory of the file that contains it.
func (x *audit) resolveHostPath(ref string, from location) string {
	if filepath.IsAbs(ref) {
		return x.onHost(ref)
	}
	return filepath.Join(filepath.Dir(x.onDisk(from).file), ref)
}

// onHost returns the local name of a host file, taking Options.Root into account.
func (x *audit) onHost(path string) string {
	if x.o.Root == "" {
		return path
	}
	return filepath.Join(x.o.Root, path)
}

// matchArgument returns the command-line argument that corresponds to a path. An argument matches
// if no other argument has the same base name. If several arguments have that base name, exactly
// one must have the same parent directory name or be in the same directory as from.
func (x *audit) matchArgument(ref string, from location) (string, bool) {
	file := x.onDisk(from).file
	all := slices.DeleteFunc(slices.Clone(x.argsByBaseName[filepath.Base(ref)]), func(name string) bool { return name == file })
	for _, fits := range []func(string) bool{
		func(string) bool { return true },
		func(name string) bool { return filepath.Base(filepath.Dir(name)) == filepath.Base(filepath.Dir(ref)) },
		func(name string) bool { return filepath.Dir(name) == filepath.Dir(file) },
	} {
		if found := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !fits(name) }); len(found) == 1 {
			return found[0], true
		}
	}
	return "", false
}

// installed reports whether a file is part of this host's configuration rather than a working copy.
func (x *audit) installed(name string) bool {
	name, err := filepath.Abs(name)
	return len(x.o.Files) == 0 || err == nil && slices.ContainsFunc([]string{"/etc", "/run", "/lib", "/usr/lib", "/usr/local/lib", "/usr/local/etc", "/usr/bin", "/usr/local/bin"}, func(dir string) bool {
		_, ok := below(name, dir)
		return ok
	})
}

// maybeOtherHost reports whether a file on this host is referenced by a file that may be intended
// for another host.
func (x *audit) maybeOtherHost(name string, from location) bool {
	return filepath.IsAbs(name) && x.installed(name) && !x.installed(x.onDisk(from).file) && !slices.Contains(x.argsByBaseName[filepath.Base(name)], name)
}

// absent reports whether a file is known not to exist. Absence cannot be determined from a working
// copy.
func (x *audit) absent(p *process, ref word) bool {
	_, _, covered := p.view.covering(p.path(ref.text))
	_, found := x.locate(p, ref)
	return !found && !covered && !p.view.inside && !unresolved(ref.text) && !strings.Contains(ref.text, "*") && x.installed(x.onDisk(ref.at).file)
}

// readRequired returns a configuration file that a process requires. If the file is unavailable,
// readRequired records the file as missing input for the process.
func (x *audit) readRequired(p *process, ref word) (name string, data []byte, ok bool) {
	name, ok = x.locate(p, ref)
	if !ok {
		p.addGap(notRead, ref.text)
		return "", nil, false
	}
	data, err := x.content(name)
	if err != nil {
		p.addGap(notRead, ref.text+" ("+reason(name, err)+")")
		return "", nil, false
	}
	x.use(p, name, ref)
	return name, data, true
}

// use records that a file is evaluated as part of a process.
func (x *audit) use(p *process, name string, ref word) {
	x.used[name] = true
	x.markContributed(name)
	if x.maybeOtherHost(name, ref.at) {
		p.addGap(notRead, ref.text+" (read from this host, which may not be the target host)")
	}
}

// markContributed records that a file and the files that embed it contributed to the report.
func (x *audit) markContributed(name string) {
	for ; name != "" && !x.contributed[name]; name = x.parents[name] {
		x.contributed[name] = true
	}
}

// definitions returns the variables in an environment file. If the file is unavailable, it is
// recorded as an unknown source for the process.
func (x *audit) definitions(p *process, ref word) []definition {
	probe := &process{view: p.view, dir: p.dir}
	name, data, ok := x.readRequired(probe, ref)
	for _, g := range probe.missing {
		p.addUnknownEnvSource(g.text)
	}
	if !ok || !x.spend(len(data)/8, ref.at) {
		return nil
	}
	x.sourced = append(x.sourced, name)
	all, other := definitionsOf(name, data)
	if other = cmp.Or(template(data), other); other > 0 {
		at := x.onDisk(location{name, other})
		p.addUnknownEnvSource(fmt.Sprintf("%s (line %d is not NAME=value)", at.file, at.line))
	}
	return all
}

// bind mounts a path from the view of a process into the view of a container that the process
// starts.
func (x *audit) bind(into *view, p *process, source word, inside string) {
	from := p.path(source.text)
	m, rest, covered := p.view.covering(from)
	switch {
	case covered && m.outside != "":
		m.outside = filepath.Join(m.outside, rest)
	case !covered && !p.view.inside && !unresolved(from):
		m.outside = x.resolveHostPath(from, source.at)
	}
	into.add(mount{inside, m.outside, m.state})
	for _, m := range p.view.mounts {
		if rest, ok := below(m.inside, from); ok && rest != "" && x.spend(1, source.at) {
			into.add(mount{path.Join(inside, rest), m.outside, m.state})
		}
	}
}

// filesIn returns the files that a process sees in a directory, as a map from base name to local
// name. The local name is empty if the file is unavailable. complete reports whether the directory
// is known to contain no other files.
func (x *audit) filesIn(p *process, dir word) (files map[string]string, complete bool) {
	files = map[string]string{}
	target := p.path(dir.text)
	m, _, _ := p.view.covering(target)
	complete = m.state == emptied
	if name, ok := x.locate(p, dir); ok {
		entries, err := x.list(name)
		complete = err == nil
		for _, e := range entries {
			if !e.IsDir() {
				files[e.Name()] = filepath.Join(name, e.Name())
			}
		}
	}
	for _, m := range p.view.mounts {
		if path.Dir(m.inside) == target {
			files[path.Base(m.inside)], _ = x.locate(p, word{m.inside, dir.at})
		}
	}
	return files, complete
}

// embed registers text that is embedded in another file, and returns a synthetic file name for it.
func (x *audit) embed(base string, text word) string {
	at := x.onDisk(text.at)
	name := filepath.Join(fmt.Sprintf("%s#%d", at.file, len(x.embedded)+1), path.Base("/"+base))
	x.embedded[name], x.contents[name] = at, []byte(text.text)
	x.parents[name] = text.at.file
	x.spend(len(text.text)/64, at)
	return name
}

// embeddedName matches the separator between the name of a file and the base name of a file
// embedded in it.
var embeddedName = regexp.MustCompile(`#\d+/`)

// onDisk maps a location, which may be in an embedded file, to the corresponding location on disk.
func (x *audit) onDisk(at location) location {
	if first, ok := x.embedded[at.file]; ok {
		return location{first.file, first.line + max(at.line-1, 0)}
	}
	return at
}
