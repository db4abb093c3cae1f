package doctor

import (
	"bytes"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/consul/consulconf"
)

// settingsOf returns the settings in one configuration file.
func (consul) settingsOf(name string, data []byte) (map[string]consulconf.Setting, error) {
	return inspect([]string{"-config-file=" + name}, func(string) ([]byte, error) { return data, nil })
}

// inspect returns the settings that result from an agent's arguments. Each -config-file argument
// must refer to a file.
func inspect(args []string, read func(string) ([]byte, error)) (map[string]consulconf.Setting, error) {
	return consulconf.Inspect(args, consulconf.Options{ReadFile: read, ReadDir: func(string) ([]fs.DirEntry, error) { return nil, fs.ErrInvalid }})
}

// isSettings reports whether a file is an agent configuration file. When scanning a directory, a
// file with unknown keys and no security-relevant key is assumed to belong to another program.
func (c consul) isSettings(x *audit, name string, data []byte, asked bool) bool {
	ext := strings.ToLower(filepath.Ext(name))
	_, inside := x.embedded[name]
	if ext != ".hcl" && ext != ".json" && !(inside && ext == "") || ext == ".json" && isManifest(data) {
		return false
	}
	s, err := c.settingsOf(name, data)
	if err != nil {
		return ext != "" && (asked || !inside && !bytes.HasPrefix(bytes.TrimSpace(data), []byte("[")) || x.settingLine(data) > 0)
	}
	return asked || unknownKey(s) == "" && len(s)+len(ext) > 0 || slices.ContainsFunc(sortedKeys(s), decisiveKey.MatchString)
}

func namesAgent(s map[string]consulconf.Setting) bool {
	return has(s, "data_dir") || has(s, "node_name")
}

// agents groups configuration files by agent. All files belong to one agent unless multiple files
// set a node name or data directory. If multiple files set these keys, the files are grouped by
// directory. If a directory is still ambiguous, each file in the directory is treated as a separate
// agent.
func (c consul) agents(x *audit, names []string) (groups [][]string) {
	count := func(names []string) (n int) {
		for _, name := range names {
			if s, err := c.settingsOf(name, x.contents[name]); err == nil && namesAgent(s) {
				n++
			}
		}
		return n
	}
	byDirectory := map[string][]string{}
	for _, name := range names {
		byDirectory[filepath.Dir(name)] = append(byDirectory[filepath.Dir(name)], name)
	}
	if count(names) <= 1 && !slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(x.o.Files, name) }) {
		return [][]string{names}
	}
	for _, dir := range sortedKeys(byDirectory) {
		if files := byDirectory[dir]; count(files) <= 1 {
			groups = append(groups, files)
		} else {
			groups = slices.AppendSeq(groups, slices.Chunk(files, 1))
		}
	}
	return groups
}

// checkUnreferenced checks the configuration files that no known command uses.
func (c consul) checkUnreferenced(x *audit) {
	names := slices.DeleteFunc(x.consulFiles, func(name string) bool { return x.used[name] })
	x.consulFiles = nil
	if len(names) == 0 {
		return
	}
	for _, group := range c.agents(x, names) {
		p := newProcess(location{group[len(group)-1], 1}, &view{})
		p.partial = true
		if len(names) == 1 {
			c.siblings(x, p, names[0])
		}
		for i, name := range group {
			inside := "/settings/" + strconv.Itoa(i)
			p.view.add(mount{inside: inside, outside: name})
			p.args = append(p.args, word{"-config-file=" + inside, location{name, 1}})
		}
		before := x.outcomes
		c.evaluate(x, p)
		for _, name := range group { // a file that defines only services produces no result
			if x.outcomes > before {
				x.markContributed(name)
			}
		}
	}
}

// siblings records a gap if the user passed only one file and its directory contains another file
// for the same agent. An agent reads its entire configuration directory.
func (c consul) siblings(x *audit, p *process, name string) {
	this, _ := c.settingsOf(name, x.contents[name])
	entries, _ := x.list(filepath.Dir(name)) // an embedded file has no directory
	for _, f := range entries {
		other := filepath.Join(filepath.Dir(name), f.Name())
		if other == name || !among(filepath.Ext(other), ".hcl .json") || !x.regular(other) {
			continue
		}
		data, err := x.read(other)
		s, _ := c.settingsOf(other, data)
		if unknownKey(s) != "" || namesAgent(this) && namesAgent(s) {
			continue
		}
		if err != nil || slices.ContainsFunc(sortedKeys(s), decisiveKey.MatchString) {
			p.addGap(notRead, "other files in the same directory, such as "+f.Name())
			return
		}
	}
}

// decisiveKey matches the keys that affect the findings for an agent.
var decisiveKey = regexp.MustCompile(`^(data_dir|server|encrypt.*|ca_file|verify_.*|tls\..*|acl\.(enabled|default_policy)|acl_(datacenter|default_policy)|client_addr|bind_addr|serf_lan|(ports|addresses)\.https?|enable_script_checks)$`)

// unknownKey returns a key that is unknown to Consul. An unknown key suggests that the file belongs
// to a program with a similar format, such as Nomad.
func unknownKey(s map[string]consulconf.Setting) string {
	for _, key := range sortedKeys(s) {
		if s[key].Unknown {
			return key
		}
	}
	return ""
}

func isManifest(data []byte) bool {
	docs, err := documents(data)
	return err == nil && len(docs) > 0 && (in(docs[0], "kind") != nil || in(docs[0], "services") != nil && in(docs[0], "data_dir") == nil && itemsOf(in(docs[0], "services")) == nil)
}

func has(s map[string]consulconf.Setting, key string) bool { _, ok := s[key]; return ok }

// configuration returns the files that a -config-file or -config-dir argument refers to.
func (c consul) configuration(x *audit, p *process, ref word, anyName bool) (names []string) {
	files, complete := x.filesIn(p, ref)
	if name, ok := x.locate(p, ref); ok && !complete && len(files) == 0 {
		if _, _, ok := x.readRequired(p, ref); ok {
			return []string{name}
		}
		return nil
	}
	for _, base := range sortedKeys(files) {
		switch name := files[base]; {
		case !among(path.Ext(base), ".json .hcl") && !anyName:
		case name == "":
			p.addGap(notRead, path.Join(ref.text, base))
		default:
			x.use(p, name, ref)
			names = append(names, name)
		}
	}
	if complete {
		return names
	}
	// If the directory is unavailable, substitute the agent's files that the user passed as
	// arguments.
	named := slices.DeleteFunc(slices.Clone(x.consulFiles), func(name string) bool { return !slices.Contains(x.o.Files, name) || slices.Contains(names, name) })
	if len(named) == 0 || among(path.Ext(ref.text), ".json .hcl") || len(c.agents(x, named)) > 1 {
		p.addGap(notRead, ref.text)
		return names
	}
	for _, name := range named {
		x.used[name] = true
	}
	return append(names, named...)
}

// settings returns the settings of an agent, or reports why they cannot be read.
func (c consul) settings(x *audit, p *process) (map[string]consulconf.Setting, bool) {
	var args []string
	anyName := strings.Contains(joined(p.args), "-config-format")
	for i := 0; i < len(p.args); i++ {
		w := p.args[i]
		name, ref, hasValue := strings.Cut(w.text, "=")
		if name = strings.TrimLeft(name, "-"); name != "config-file" && name != "config-dir" {
			args = append(args, w.text)
			continue
		}
		if !hasValue && i+1 < len(p.args) {
			i++
			ref = p.args[i].text
		}
		for _, file := range c.configuration(x, p, word{ref, w.at}, anyName) {
			if data, ok := x.optional(file); ok && x.rendered(file, data) {
				args = append(args, "-config-file="+file)
			} else if data, read := x.contents[file]; !read || len(bytes.TrimSpace(data)) > 0 {
				return nil, false
			}
		}
	}
	settings, err := inspect(args, x.content)
	marked := func(arg string) bool {
		text := arg + string(x.contents[strings.TrimPrefix(arg, "-config-file=")])
		return forDisplay(text) != text
	}
	if err != nil && slices.ContainsFunc(args, marked) {
		x.addUnevaluated(notResolved, p.at, "this agent's configuration is invalid without the values of variables that no input file defines")
	} else if err != nil {
		x.addUnevaluated(notRead, p.at, embeddedName.ReplaceAllString(err.Error(), ": "))
	}
	return settings, err == nil
}
