package doctor

import (
	"encoding/json"
	"path"
	"path/filepath"
	"strings"
)

// dockerfile checks the container defined by a Dockerfile that no other input file builds.
func (x *audit) dockerfile(name string, data []byte) {
	p := newProcess(location{name, 1}, &view{inside: true})
	if c, ok := x.build(p, name, data, filepath.Dir(name), nil); ok {
		x.startContainer(p, c)
	}
}

// instructionsOf returns the instructions of a Dockerfile, with continued lines joined.
func instructionsOf(name string, data []byte) (all []entry) {
	open := false
	for i, line := range strings.Split(string(data), "\n") {
		text, at := strings.TrimSpace(line), location{name, i + 1}
		if text == "" || text[0] == '#' {
			continue
		}
		text, continues := strings.CutSuffix(text, `\`)
		if !open {
			key := strings.Fields(text + " -")[0]
			all, text = append(all, entry{key: strings.ToUpper(key), at: at}), strings.TrimSpace(strings.TrimPrefix(text, key))
		}
		all[len(all)-1].value.add(text, at)
		open = continues
	}
	return all
}

// build applies the last stage of a Dockerfile to a process, and returns the resulting container.
// context is the build context directory, and arguments overrides the ARG defaults.
func (x *audit) build(p *process, name string, data []byte, context string, arguments map[string]word) (c container, ok bool) {
	if x.signs.name.Match(data) && !x.rendered(name, data) {
		return c, false
	}
	values, stages := map[string]word{}, map[string]bool{}
	lookup := func(name string) (word, bool) {
		if w, ok := p.env[name]; ok {
			return w, true
		}
		w, ok := values[name]
		return w, ok
	}
	for _, e := range instructionsOf(name, data) {
		var words []word
		for _, w := range e.value.words() {
			if !strings.HasPrefix(w.text, "--") || len(words) > 0 {
				words = append(words, word{interpolate(w.text, true, lookup), w.at})
			}
		}
		if len(words) == 0 || !x.spend(len(joined(words)), e.at) {
			continue
		}
		switch e.key {
		case "FROM":
			if !stages[words[0].text] {
				c, p.env, p.view.mounts, p.dir = container{image: words[0].text}, map[string]word{}, nil, ""
				if dir := imageOf(c.image, nil).empty; dir != "" {
					p.view.add(mount{inside: dir, state: emptied})
				}
			} else if words[0].text != c.name {
				p.addGap(notUnderstood, "an earlier stage of the Dockerfile")
			}
			c.name = last(words).text
			stages[c.name] = len(words) > 1
		case "ARG":
			key, value, hasValue := strings.Cut(words[0].text, "=")
			if w, given := arguments[key]; given {
				values[key] = w
			} else if hasValue {
				values[key] = word{value, e.at}
			}
		case "ENV":
			if !strings.Contains(words[0].text, "=") {
				words = []word{{words[0].text + "=" + joined(words[1:]), e.at}}
			}
			for _, w := range words {
				p.assign(w)
			}
		case "WORKDIR":
			p.dir = p.path(words[0].text)
		case "COPY", "ADD":
			x.copyIntoImage(p, e, words, context)
		case "RUN": // RUN may write configuration files, but its processes do not outlive the build
			step := p.child()
			step.at, step.related = e.at, false
			x.shell(step, word{e.value.String(), e.at}, nil)
		case "ENTRYPOINT":
			c.entrypoint, c.replaced = execForm(e), true
		case "CMD":
			c.command = execForm(e)
		}
	}
	c.name = ""
	return c, true
}

// execForm returns the words of an ENTRYPOINT or CMD instruction, in either exec form or shell
// form.
func execForm(e entry) []word {
	var list []string
	if json.Unmarshal(e.value.text, &list) != nil {
		list = []string{"sh", "-c", e.value.String()}
	}
	return wordsAt(e.at, list...)
}

func (x *audit) copyIntoImage(p *process, e entry, words []word, context string) {
	var list []string
	if json.Unmarshal(e.value.text, &list) == nil && len(list) > 0 {
		words = wordsAt(e.at, list...)
	}
	target := last(words).text
	for _, source := range words[:len(words)-1] {
		m := mount{inside: p.path(target), outside: filepath.Join(context, source.text)}
		info, err := x.stat(m.outside)
		if strings.Contains(e.value.String(), "--from") || strings.ContainsAny(source.text, "*?") {
			m.outside = ""
		}
		isFile := err == nil && !info.IsDir() || err != nil && path.Ext(source.text) != "" && !strings.ContainsAny(source.text, "*?")
		if isFile && (strings.HasSuffix(target, "/") || target == "." || m.inside == "/consul/config") {
			m.inside = path.Join(m.inside, path.Base(source.text))
		}
		p.view.add(m)
	}
}
