package doctor

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// rank determines the order in which files are checked. A file is checked before the files that it
// references, so that referenced files are evaluated in the context of a process instead of in
// isolation.
type rank int

const (
	rankManifest rank = iota // includes systemd units
	rankDockerfile
	rankScript
	rankEmbedded
	rankSettings
	rankLast
	ranks
)

// enqueue queues a file to be checked at the given rank. The file is skipped if another input has
// already consumed the file.
func (x *audit) enqueue(r rank, name string, examine func()) {
	x.queued[r] = append(x.queued[r], func() {
		if !x.used[name] {
			examine()
		}
	})
}

// finish runs the queued checks, including any that they add to the queue.
func (x *audit) finish() {
	for r := rank(0); r < ranks; r++ {
		if len(x.queued[r]) > 0 {
			next := x.queued[r][0]
			x.queued[r] = x.queued[r][1:]
			next()
			r = -1
		}
	}
}

// maxFiles limits the number of entries that are read from the input directories.
const maxFiles = 20_000

// files checks the input files, and all files in the input directories recursively.
func (x *audit) files() {
	var all []string
	asked, left := map[string]bool{}, maxFiles
	for _, name := range x.o.Files {
		name = filepath.Clean(name)
		if info, err := x.stat(name); err != nil || !info.IsDir() {
			all, asked[name] = append(all, name), true
			continue
		}
		found := x.filesBelow(name, &left)
		if len(found) == 0 {
			x.addUnevaluated(nothingFound, location{file: name}, "this directory contains no files")
		}
		all = append(all, found...)
		x.addInput(name)
	}
	all = slices.DeleteFunc(all, func(name string) bool { return !x.addInput(name) })
	for _, name := range all {
		read := x.optional
		if asked[name] {
			read = x.open
		} else if x.skipByName(name) {
			continue
		}
		if data, ok := read(name); ok {
			x.file(name, data, asked[name])
		}
	}
	x.finish()
}

// addInput registers a file as a command-line input, and reports whether it is new.
func (x *audit) addInput(name string) bool {
	base := filepath.Base(name)
	if slices.Contains(x.argsByBaseName[base], name) {
		return false
	}
	x.argsByBaseName[base] = append(x.argsByBaseName[base], name)
	return true
}

// filesBelow returns the regular files in a directory tree, and reports a finding for anything that
// it skips.
func (x *audit) filesBelow(dir string, left *int) (names []string) {
	for _, e := range x.entriesIn(dir) {
		name := filepath.Join(dir, e.Name())
		if *left--; *left < 0 {
			if *left == -1 {
				x.addUnevaluated(notRead, location{file: name}, fmt.Sprintf("more than %d files: this file and all later files were skipped; pass smaller directories", maxFiles))
			}
			return names
		}
		info, err := x.stat(name)
		switch {
		case among(e.Name(), ".git .hg .svn"):
		case err != nil:
			x.addUnevaluated(notRead, location{file: name}, reason(name, err))
		case e.IsDir():
			names = append(names, x.filesBelow(name, left)...)
		case info.IsDir():
			x.addUnevaluated(notRead, location{file: name}, "symbolic links to directories are not followed; pass the directory as an argument")
		case info.Mode().IsRegular():
			names = append(names, name)
		case info.Mode()&fs.ModeNamedPipe != 0:
			x.addUnevaluated(notRead, location{file: name}, "named pipes in directories are not read; pass the pipe as an argument")
		}
	}
	return names
}

// skipByName reports whether a file in a directory is skipped because of its name. Documentation
// and images are skipped silently. An archive may contain configuration, so it produces a finding.
func (x *audit) skipByName(name string) bool {
	ext := strings.ToLower(filepath.Ext(name))
	if among(filepath.Base(name), "README LICENSE NOTICE CHANGELOG") {
		return true
	}
	if among(ext, ".tgz .gz .tar .zip .xz .bz2 .zst") {
		x.addUnevaluated(notRead, location{file: name}, "archives are not read; extract the files first")
		return true
	}
	return among(ext, ".md .rst .adoc .html .pdf .png .jpg .jpeg .gif .svg .ico .webp .woff .woff2 .ttf .css .p12 .jks")
}

// entriesIn lists a directory if it exists, and reports any other error.
func (x *audit) entriesIn(dir string) []fs.DirEntry {
	entries, err := x.list(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		x.addUnevaluated(notRead, location{file: dir}, reason(dir, err))
	}
	return entries
}

// file queues a file to be checked. If the check produces no result, a finding is reported when the
// file was passed explicitly or contains one of the system's settings.
func (x *audit) file(name string, data []byte, asked bool) {
	r, examine := x.readerOf(name, data, asked)
	x.enqueue(r, name, func() {
		before := x.outcomes
		examine()
		if x.outcomes > before {
			x.markContributed(name)
		}
		x.enqueue(rankLast, name, func() {
			if x.contributed[name] {
				return
			}
			if line := x.settingLine(data); line > 0 && x.parsed[name] == nil {
				x.addUnevaluated(notUnderstood, location{name, line}, x.straySetting())
			} else if asked && !x.isKubernetes(name) {
				x.addUnevaluated(nothingFound, location{file: name}, "found no "+x.report.System+" configuration in this file; expected a unit, manifest, script, configuration file or certificate")
			}
		})
	})
}

func (x *audit) straySetting() string {
	return "this looks like a setting for " + x.report.System + ", but doctor found no command that uses it"
}

// isKubernetes reports whether a file contains Kubernetes manifests. Users typically pass all
// manifests of a cluster, even if only some concern the system.
func (x *audit) isKubernetes(name string) bool {
	return slices.ContainsFunc(x.parsed[name], func(doc *yaml.Node) bool { return in(doc, "kind") != nil })
}

// settingLine returns the number of the first non-comment line that contains one of the system's
// settings, or 0 if there is none.
func (x *audit) settingLine(data []byte) int {
	number := 0
	for line := range bytes.Lines(data) {
		number++
		if line = bytes.TrimSpace(line); !isComment(line) && x.signs.setting.Match(line) {
			return number
		}
	}
	return 0
}

func isComment(line []byte) bool {
	return len(line) == 0 || line[0] == '#' || line[0] == ';' || bytes.HasPrefix(line, []byte("//"))
}

// firstLine returns the first line that is neither empty nor a comment.
func firstLine(data []byte) string {
	for line := range bytes.Lines(data) {
		if line = bytes.TrimSpace(line); !isComment(line) {
			return string(line)
		}
	}
	return ""
}

var (
	shebang   = regexp.MustCompile(`^#![^\n]*\b((ba|da|a|k|z)?sh|openrc-run)\b`)
	fromLine  = regexp.MustCompile(`^(?i:FROM|ARG)[ \t]`)
	yamlStart = regexp.MustCompile(`^(---|%YAML|- |-$|\{|\[|["']?[\w./<-]+["']?[ \t]*:([ \t]|$))`)
	pemStart  = regexp.MustCompile(`(?m)^-----BEGIN `)
)

// readerOf selects a parser for a file based on its content, or on its name if the content is
// ambiguous.
func (x *audit) readerOf(name string, data []byte, asked bool) (rank, func()) {
	ext, first := strings.ToLower(filepath.Ext(name)), firstLine(data)
	_, inside := x.embedded[name]
	structured := among(ext, ".yaml .yml .json")
	script := shebang.Match(data) || among(ext, ".sh .bash")
	switch c, isConsul := x.system.(consul); {
	case isDER(data), isPEM(data) && !script && !isUnit(data) && x.settingLine(data) == 0 &&
		(strings.HasPrefix(first, "-----BEGIN ") || !structured && pemStart.Match(data)):
		return rankSettings, func() {
			if asked || !inside && isCertificate(data) {
				x.certificates(name, data, forInferred)
			}
		}
	case isUnit(data) && ext == ".conf":
		return rankScript, func() { x.unit(name, data) } // check a drop-in after its unit
	case isUnit(data):
		return rankManifest, func() { x.unit(name, data) }
	case fromLine.MatchString(first):
		return rankDockerfile, func() { x.dockerfile(name, data) }
	case isConsul && !script && c.isSettings(x, name, data, asked):
		x.consulFiles = append(x.consulFiles, name)
		return rankSettings, func() { c.checkUnreferenced(x) }
	case !shebang.Match(data) && isVariables(data):
		return rankSettings, func() { x.variablesFile(name, data) }
	case script:
	case structured || yamlStart.MatchString(first) && !sectionLine.MatchString(first):
		return x.yamlFile(name, data, asked || structured && !inside || x.settingLine(data) > 0)
	case bytes.HasPrefix(data, []byte("#!")), inside && x.settingLine(data) == 0, !inside && (!asked || ext != "" && ext != ".txt"):
		return rankLast, func() {}
	}
	return rankScript, func() { x.scriptFile(name, data, asked) }
}

func isCertificate(data []byte) bool {
	return isDER(data) || bytes.Contains(data, []byte("CERTIFICATE-----"))
}

// runsCommand matches a line that begins with an assignment and continues with a command.
var runsCommand = regexp.MustCompile(`(?m)^(export +)?\w+=("[^"\n]*"|'[^'\n]*'|[^\s"']*)[ \t]*(;|&&|[ \t][^\s#])|\$\(|` + "`")

// isVariables reports whether a file consists of NAME=VALUE lines.
func isVariables(data []byte) bool {
	if !strings.Contains(firstLine(data), "=") && !sectionLine.MatchString(firstLine(data)) {
		return false
	}
	all, other := definitionsOf("", data)
	return other == 0 && len(all) > 0 && !slices.ContainsFunc(all, func(d definition) bool { return d.bare }) && !runsCommand.Match(data)
}

// variablesFile checks an environment file that no other input references.
func (x *audit) variablesFile(name string, data []byte) {
	if x.settingLine(data) > 0 && !x.rendered(name, data) {
		return
	}
	p := x.hostProcess(location{name, 1})
	all, _ := definitionsOf(name, data)
	for _, d := range all {
		p.set(d.name, word{interpolate(d.value.text, true, p.lookup), d.value.at})
	}
	x.system.variables(x, p)
}

// open reads a file that must exist and must not be empty.
func (x *audit) open(name string) ([]byte, bool) {
	data, err := x.content(name)
	if err != nil {
		x.addUnevaluated(notRead, location{file: name}, reason(name, err))
		return nil, false
	}
	if len(bytes.TrimSpace(data)) == 0 {
		x.enqueue(rankLast, name, func() { x.addUnevaluated(notRead, location{file: name}, "the file is empty") })
		return nil, false
	}
	return data, true
}

// optional reads a file if it exists and contains text. A masked unit is a link to /dev/null.
func (x *audit) optional(name string) ([]byte, bool) {
	_, read := x.contents[name]
	if info, err := x.stat(name); !read && (errors.Is(err, fs.ErrNotExist) || err == nil && info.Mode()&fs.ModeDevice != 0) {
		return nil, false
	}
	data, err := x.content(name)
	if binary, ok := errors.AsType[*notText](err); ok && binary.foreign {
		return nil, false
	}
	if err != nil {
		x.addUnevaluated(notRead, location{file: name}, reason(name, err))
	}
	return data, err == nil && len(bytes.TrimSpace(data)) > 0
}

// hostFile checks a file on the host, if it exists.
func (x *audit) hostFile(path string) {
	name := x.onHost(path)
	if x.used[name] {
		return
	}
	if data, ok := x.optional(name); ok {
		x.file(name, data, false)
	}
}

// hostDirectory checks the files in a host directory, selecting them as the kubelet selects static
// pod manifests.
func (x *audit) hostDirectory(dir string) {
	for _, f := range x.entriesIn(x.onHost(dir)) {
		if !f.IsDir() && !strings.HasPrefix(f.Name(), ".") {
			x.hostFile(filepath.Join(dir, f.Name()))
		}
	}
}

// reason returns an error message without the file name, which the report shows separately.
func reason(name string, err error) string {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		return p.Err.Error()
	}
	return strings.Replace(err.Error(), name+" is", "the file is", 1)
}

// notText is the error for a file that cannot be decoded as text.
type notText struct {
	error
	foreign bool // neither the name nor the content suggests a configuration file
}

func (x *audit) regular(name string) bool {
	info, err := x.stat(name)
	return err == nil && info.Mode().IsRegular()
}

// content reads a file as text, unless it is a DER certificate. Only files passed on the command
// line may be pipes, because opening a pipe that another file references could block forever.
func (x *audit) content(name string) ([]byte, error) {
	if data, ok := x.contents[name]; ok {
		return data, nil
	}
	if info, err := x.stat(name); err == nil && !info.Mode().IsRegular() && (info.Mode()&fs.ModeNamedPipe == 0 || !slices.Contains(x.o.Files, name)) {
		return nil, errors.New("not a regular file")
	}
	raw, err := x.read(name)
	if err != nil {
		return nil, err
	}
	data := raw
	if !isDER(raw) {
		if data, err = userfile.Text(raw); err != nil {
			configuration := among(strings.ToLower(filepath.Ext(name)), ".yaml .yml .json .hcl .conf .env .sh .service .socket .container") ||
				!bytes.HasPrefix(raw, []byte("\x7fELF")) && x.signs.setting.Match(bytes.ReplaceAll(raw, []byte{0}, nil))
			return nil, &notText{err, !configuration}
		}
	}
	x.contents[name] = data
	x.report.LookedAt = append(x.report.LookedAt, name)
	return data, nil
}

// enqueueEmbedded queues an embedded file to be checked, if it is relevant to the system.
func (x *audit) enqueueEmbedded(name string) {
	data := x.contents[name]
	if x.signs.setting.Match(data) || x.signs.name.Match(data) || x.mentions(filepath.Base(name)) {
		x.enqueue(rankEmbedded, name, func() {
			if x.spend(len(data), location{name, 1}) {
				x.file(name, data, false)
			}
		})
	}
}
