package doctor

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// simple traces a simple command and its assignments. If wanted is true and the output is known, it
// returns the embedded file that holds the output.
func (s *shell) simple(c *syntax.CallExpr, wanted bool) (output string) {
	words := s.fields(c.Args...)
	if len(words) == 0 {
		for _, a := range c.Assigns {
			s.assignment(a)
		}
		return ""
	}
	name := path.Base(words[0].text)
	f := s.functions[words[0].text]
	switch {
	case f != nil && !s.x.tracing["function "+words[0].text]:
		for _, a := range c.Assigns {
			s.assignment(a)
			delete(s.local, a.Name.Value)
		}
		s.x.tracing["function "+words[0].text] = true
		s.call(f, words[1:])
		delete(s.x.tracing, "function "+words[0].text)
		return ""
	case s.builtin(words):
		return ""
	case name == "cat" && (len(words) == 1 || len(words) == 2 && words[1].text == "-"):
		return s.p.input
	case name == "echo" && wanted && len(words) > 1 && !strings.HasPrefix(words[1].text, "-"):
		output = s.x.embed("output", word{joined(words[1:]) + "\n", words[1].at})
		s.x.enqueueEmbedded(output)
		return output
	case name == "printf" && wanted && s.x.signs.setting.MatchString(joined(words)):
		s.x.addUnevaluated(notUnderstood, words[0].at, "the command printf writes a setting for "+s.x.report.System+"; pass the resulting file as an argument")
	}
	child := s.fork()
	for _, a := range c.Assigns {
		child.assignment(a)
		delete(child.local, a.Name.Value)
	}
	maps.DeleteFunc(child.p.env, func(name string, _ word) bool { return child.local[name] })
	child.p.at = s.locationOf(c)
	s.x.launch(child.p, words)
	s.ended = words[0].text == "exec" && len(words) > 1
	return ""
}

func (s *shell) call(f *function, args []word) {
	origin, arguments := s.origin, s.p.env["@"]
	f.called, s.origin = true, f.origin
	s.setArguments(args, f.origin)
	s.statement(f.body, false)
	s.origin, s.p.env["@"], s.ended = origin, arguments, false
}

// builtin traces a builtin that changes the shell's state, and reports whether words is such a
// command.
func (s *shell) builtin(words []word) bool {
	args := words[1:]
	switch words[0].text {
	case "exit":
		s.ended = true
	case "return": // later commands may still run, so keep tracing
	case "break", "continue": // keep tracing, and also record the state at the jump
		if s.jumps != nil {
			*s.jumps = append(*s.jumps, s.fork())
		}
	case "cd", "pushd":
		s.p.dir = s.p.path(cmp.Or(last(args).text, unknown("HOME")))
	case "popd":
		s.p.dir = unknown("PWD")
	case "shift":
		if _, rest, _ := strings.Cut(s.p.env["@"].text, separator); len(args) == 0 && !unresolved(s.p.env["@"].text) {
			s.assign("@", word{rest, s.p.env["@"].at})
		} else {
			s.assign("@", word{unknown("@"), words[0].at})
		}
	case "set":
		for i, w := range args {
			if w.text == "--" || !strings.ContainsAny(w.text+" ", "-+") && i == 0 {
				s.setArguments(slices.DeleteFunc(slices.Clone(args[i:]), func(w word) bool { return w.text == "--" }), w.at)
				break
			}
			if w.text == "allexport" && i > 0 {
				s.exportAll = strings.HasPrefix(args[i-1].text, "-")
			} else if strings.Contains(w.text, "a") && strings.ContainsAny(w.text[:1], "-+") {
				s.exportAll = w.text[0] == '-'
			}
		}
	case "unset":
		for _, w := range args {
			delete(s.p.env, w.text)
		}
	case "read", "mapfile", "readarray", "getopts":
		for _, w := range args {
			if syntax.ValidName(w.text) {
				s.assign(w.text, word{unknown(w.text), w.at})
			}
		}
	case "printf":
		if len(args) < 2 || args[0].text != "-v" {
			return false
		}
		s.assign(args[1].text, word{unknown(args[1].text), args[1].at})
	case "eval":
		if text := joined(args); mayBeEmpty(text) {
			s.p.addUnknownEnvSource("the code that eval runs")
			s.x.unknownCommands = append(s.x.unknownCommands, words[0])
		} else {
			s.source(word{text, words[0].at})
		}
	case ".", "source":
		if len(args) > 0 {
			s.include(args[0])
		}
	default:
		return false
	}
	return true
}

// include traces a sourced file in the current shell. An unavailable file may set any variable.
func (s *shell) include(ref word) {
	probe := &process{view: s.p.view, dir: s.p.dir}
	name, data, ok := s.x.readRequired(probe, ref)
	for _, g := range probe.missing {
		s.p.addUnknownEnvSource(g.text)
	}
	if !ok {
		s.x.unknownCommands = append(s.x.unknownCommands, ref)
		return
	}
	s.x.sourced = append(s.x.sourced, name)
	s.source(word{string(data), location{name, 1}})
}
