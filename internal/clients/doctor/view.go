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
	inside bool // of a container: a path that no mount covers is not at hand
	mounts []mount
}

// mount says what is at a path. Of those that cover a path the longest counts, then the last.
type mount struct {
	inside  string
	outside string // a file, a directory or an embedded file; empty: it is not at hand
	state   mountState
}

type mountState uint8

const (
	mounted   mountState = iota
	emptied              // a directory that contains only other mounts
	generated            // a command writes it, and its content is not known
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

// path returns a path that the process names, from its working directory.
func (p *process) path(ref string) string {
	if path.IsAbs(ref) || p.dir == "" && !p.view.inside {
		return path.Clean(ref)
	}
	return path.Join(cmp.Or(p.dir, "/"), ref)
}

// locate returns the name of a file or directory that a process refers to, if it is at hand.
func (x *exam) locate(p *process, ref word) (name string, ok bool) {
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
		return x.named(target, ref.at)
	default:
		name = x.outside(target, ref.at)
	}
	if _, inside := x.embedded[name]; inside {
		return name, true
	}
	other, isNamed := x.named(name, ref.at)
	if isNamed && x.borrowed(name, ref.at) {
		return other, true
	}
	if _, err := x.stat(name); !errors.Is(err, fs.ErrNotExist) {
		return name, true
	}
	return other, isNamed
}

// outside returns the name of a path on the host. A relative path begins at the file that has it.
func (x *exam) outside(ref string, from place) string {
	if filepath.IsAbs(ref) {
		return x.onHost(ref)
	}
	return filepath.Join(filepath.Dir(x.onDisk(from).file), ref)
}

// onHost returns the name of a file of the host.
func (x *exam) onHost(path string) string {
	if x.o.Root == "" {
		return path
	}
	return filepath.Join(x.o.Root, path)
}

// named returns the file or directory of the command line that stands for a path: the only one
// with its base name, or the only one that also has its directory's name or lies beside from.
func (x *exam) named(ref string, from place) (string, bool) {
	file := x.onDisk(from).file
	all := slices.DeleteFunc(slices.Clone(x.given[filepath.Base(ref)]), func(name string) bool { return name == file })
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

// installed reports whether a file is part of this host's configuration, not of a working copy.
func (x *exam) installed(name string) bool {
	name, err := filepath.Abs(name)
	return len(x.o.Files) == 0 || err == nil && slices.ContainsFunc([]string{"/etc", "/run", "/lib", "/usr/lib", "/usr/local/lib", "/usr/local/etc", "/usr/bin", "/usr/local/bin"}, func(dir string) bool {
		_, ok := below(name, dir)
		return ok
	})
}

// borrowed reports whether a file of this host is named by a file that may be for another host.
func (x *exam) borrowed(name string, from place) bool {
	return filepath.IsAbs(name) && x.installed(name) && !x.installed(x.onDisk(from).file) && !slices.Contains(x.given[filepath.Base(name)], name)
}

// absent reports whether a file is known not to exist. A working copy does not show that.
func (x *exam) absent(p *process, ref word) bool {
	_, _, covered := p.view.covering(p.path(ref.text))
	_, found := x.locate(p, ref)
	return !found && !covered && !p.view.inside && !unresolved(ref.text) && !strings.Contains(ref.text, "*") && x.installed(x.onDisk(ref.at).file)
}

// needed returns a file with settings of a process. If it is not at hand, the process lacks it.
func (x *exam) needed(p *process, ref word) (name string, data []byte, ok bool) {
	name, ok = x.locate(p, ref)
	if !ok {
		p.lacks(notRead, ref.text)
		return "", nil, false
	}
	data, err := x.content(name)
	if err != nil {
		p.lacks(notRead, ref.text+" ("+reason(name, err)+")")
		return "", nil, false
	}
	x.use(p, name, ref)
	return name, data, true
}

// use records that a file is judged as a part of a process.
func (x *exam) use(p *process, name string, ref word) {
	x.used[name] = true
	x.credit(name)
	if x.borrowed(name, ref.at) {
		p.lacks(notRead, ref.text+" (read from this host, which may be another one)")
	}
}

// credit records that a file and the files around it have a part in the report.
func (x *exam) credit(name string) {
	for ; name != "" && !x.fruitful[name]; name = x.parents[name] {
		x.fruitful[name] = true
	}
}

// definitions returns the variables of a file. If it is not at hand, it is hidden from the process.
func (x *exam) definitions(p *process, ref word) []definition {
	probe := &process{view: p.view, dir: p.dir}
	name, data, ok := x.needed(probe, ref)
	for _, g := range probe.missing {
		p.hide(g.text)
	}
	if !ok || !x.spend(len(data)/8, ref.at) {
		return nil
	}
	x.sourced = append(x.sourced, name)
	all, other := definitionsOf(name, data)
	if other = cmp.Or(template(data), other); other > 0 {
		at := x.onDisk(place{name, other})
		p.hide(fmt.Sprintf("%s (line %d is not NAME=value)", at.file, at.line))
	}
	return all
}

// bind makes a path of a process visible in the view of a container that it starts.
func (x *exam) bind(into *view, p *process, source word, inside string) {
	from := p.path(source.text)
	m, rest, covered := p.view.covering(from)
	switch {
	case covered && m.outside != "":
		m.outside = filepath.Join(m.outside, rest)
	case !covered && !p.view.inside && !unresolved(from):
		m.outside = x.outside(from, source.at)
	}
	into.add(mount{inside, m.outside, m.state})
	for _, m := range p.view.mounts {
		if rest, ok := below(m.inside, from); ok && rest != "" && x.spend(1, source.at) {
			into.add(mount{path.Join(inside, rest), m.outside, m.state})
		}
	}
}

// filesIn returns the files of a directory that a process sees, by their names there. The name of
// a file that is not at hand is empty. Complete says whether there can be no others.
func (x *exam) filesIn(p *process, dir word) (files map[string]string, complete bool) {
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

// embed returns a name for a file that is written inside another one, beginning at a place.
func (x *exam) embed(base string, text word) string {
	at := x.onDisk(text.at)
	name := filepath.Join(fmt.Sprintf("%s#%d", at.file, len(x.embedded)+1), path.Base("/"+base))
	x.embedded[name], x.contents[name] = at, []byte(text.text)
	x.parents[name] = text.at.file
	x.spend(len(text.text)/64, at)
	return name
}

// embeddedName matches what stands between a file and the base name of a file in it.
var embeddedName = regexp.MustCompile(`#\d+/`)

// onDisk returns where a place is written, also if it is in an embedded file.
func (x *exam) onDisk(at place) place {
	if first, ok := x.embedded[at.file]; ok {
		return place{first.file, first.line + max(at.line-1, 0)}
	}
	return at
}
