package doctor

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// separator delimits the elements of an array, which is stored as a single string. A script's
// arguments are stored as the array "@".
const separator = "\x1f"

func (s *shell) setArguments(args []word, at location) {
	if len(args) > 0 {
		at = args[0].at
	}
	s.assign("@", word{strings.Join(textsOf(args), separator), at})
	s.local["@"] = true
}

// assign sets a variable. A new variable is exported only if set -a is in effect.
func (s *shell) assign(name string, value word) {
	if _, exists := s.p.env[name]; !exists || s.exportAll {
		s.local[name] = !s.exportAll
	}
	if len(value.text) > maxValue {
		value.text = unknown(name)
	}
	s.p.set(name, value)
}

func (s *shell) assignment(a *syntax.Assign) {
	name := a.Name.Value
	value, between := word{"", s.locationOf(a)}, ""
	switch {
	case a.Index != nil:
		value.text = unknown(name)
	case a.Array != nil:
		var elements []word
		for _, e := range a.Array.Elems {
			if e.Value != nil {
				elements = append(elements, s.fields(e.Value)...)
			}
		}
		value.text, between = strings.Join(textsOf(elements), separator), separator
	case a.Value != nil:
		value.text = s.text(a.Value).text
	}
	if a.Append {
		if before, _ := s.p.lookup(name); before.text != "" {
			value.text = before.text + between + value.text
		}
	}
	s.assign(name, value)
}

// declare traces export, declare, local and readonly.
func (s *shell) declare(c *syntax.DeclClause) {
	exports, unexports := c.Variant.Value == "export", false
	for _, a := range c.Args {
		var names []string
		if a.Name != nil {
			if names = append(names, a.Name.Value); !a.Naked {
				s.assignment(a)
			}
		} else if a.Value != nil {
			for _, w := range s.fields(a.Value) {
				name, value, hasValue := strings.Cut(w.text, "=")
				switch {
				case strings.HasPrefix(name, "-"):
					exports, unexports = exports || strings.Contains(name, "x"), exports && name == "-n"
				case unresolved(name):
					s.p.addUnknownEnvSource("the variables that " + c.Variant.Value + " sets on line " + strconv.Itoa(s.x.onDisk(w.at).line))
				case hasValue:
					s.assign(name, word{value, w.at})
					fallthrough
				default:
					names = append(names, name)
				}
			}
		}
		for _, name := range names {
			if _, set := s.p.env[name]; exports && !set {
				s.p.env[name] = word{unknown(name), s.locationOf(a)}
			}
			if exports {
				s.local[name] = unexports
			}
		}
	}
}

// splitter collects the fields that words expand to.
type splitter struct {
	fields []word
	text   []byte
	open   bool // a field, possibly empty, has been started
	at     location
}

func (f *splitter) add(text string) { f.text, f.open = append(f.text, text...), true }

func (f *splitter) end() {
	if f.open {
		f.fields = append(f.fields, word{string(f.text), f.at})
	}
	f.text, f.open = f.text[:0], false
}

// split appends text, and ends a field at each character that occurs in between.
func (f *splitter) split(text, between string) {
	for text != "" {
		i := strings.IndexAny(text, between)
		if i < 0 {
			f.add(text)
			return
		}
		if i > 0 {
			f.add(text[:i])
		}
		f.end()
		text = text[i+1:]
	}
}

// fields expands words to the arguments of a command.
func (s *shell) fields(words ...*syntax.Word) []word {
	var f splitter
	for _, w := range words {
		f.at = s.locationOf(w)
		s.expand(&f, w.Parts, unquoted)
		f.end()
	}
	return f.fields
}

// text expands a word without splitting it.
func (s *shell) text(w *syntax.Word) word {
	if w == nil {
		return word{}
	}
	f := splitter{at: s.locationOf(w)}
	s.expand(&f, w.Parts, unsplit)
	f.end()
	return word{joined(f.fields), s.locationOf(w)}
}

func (s *shell) hereDocument(r *syntax.Redirect) word {
	if r.Op == syntax.WordHdoc {
		return s.text(r.Word)
	}
	at := s.locationOf(r)
	if at.line++; r.Hdoc == nil {
		return word{"", at}
	}
	context := document
	if delimiter := r.Word.Lit(); delimiter == "" || strings.Contains(delimiter, `\`) {
		context = verbatim
	}
	var f splitter
	s.expand(&f, r.Hdoc.Parts, context)
	f.end()
	text := joined(f.fields)
	if r.Op == syntax.DashHdoc {
		text = leadingTabs.ReplaceAllString(text, "")
	}
	return word{text, at}
}

var leadingTabs = regexp.MustCompile(`(?m)^\t+`)

// quoting is the quoting context of a part of a word.
type quoting uint8

const (
	unquoted quoting = iota
	unsplit          // the value of an assignment
	quoted
	document // a here-document
	verbatim // a here-document whose delimiter is quoted
)

// unescape removes the backslashes that are special in a context.
func unescape(text string, context quoting) string {
	if context == verbatim || !strings.Contains(text, `\`) {
		return text
	}
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' && i+1 < len(text) {
			if c := text[i+1]; context < quoted || strings.IndexByte("$`\\\n", c) >= 0 || c == '"' && context == quoted {
				if i++; c == '\n' {
					continue
				}
			}
		}
		b.WriteByte(text[i])
	}
	return b.String()
}

func (s *shell) expand(f *splitter, parts []syntax.WordPart, context quoting) {
	for _, part := range parts {
		var value word
		switch part := part.(type) {
		case *syntax.Lit:
			f.add(unescape(part.Value, context))
			continue
		case *syntax.SglQuoted:
			f.add(part.Value)
			continue
		case *syntax.DblQuoted:
			if s.expand(f, part.Parts, quoted); !isArray(part) {
				f.add("")
			}
			continue
		case *syntax.ParamExp:
			value = s.parameter(part)
		case *syntax.CmdSubst:
			value.text = s.substitution(part)
		case *syntax.ArithmExp:
			value.text = supplied("…")
		default:
			value.text = unknown("…")
		}
		if !s.x.spend(len(value.text)/8, f.at) {
			return
		}
		if len(parts) == 1 && !f.open && value.at.file != "" {
			f.at = value.at
		}
		if context == unquoted {
			f.split(value.text, " \t\n"+separator)
		} else {
			f.split(value.text, separator)
		}
	}
}

// isArray reports whether a word is "$@" or "${NAME[@]}", which expands to no fields if the array
// is empty.
func isArray(q *syntax.DblQuoted) bool {
	if len(q.Parts) != 1 {
		return false
	}
	e, ok := q.Parts[0].(*syntax.ParamExp)
	return ok && e.Param != nil && (e.Param.Value == "@" || e.Index != nil)
}

// parameter returns the value of $NAME or ${NAME…}.
func (s *shell) parameter(e *syntax.ParamExp) word {
	if e.Param == nil || !s.x.descend(s.p) {
		return word{text: unknown("…")}
	}
	defer func() { s.p.depth-- }()
	name := e.Param.Value
	value, set := s.variable(name)
	index, _ := e.Index.(*syntax.Word)
	if e.Excl || e.Length || e.Slice != nil || e.Repl != nil || e.Index != nil && (index == nil || !among(index.Lit(), "@ *")) {
		return word{text: unknown(name)}
	}
	operator, other := "", ""
	if e.Exp != nil {
		operator, other = e.Exp.Op.String(), s.text(e.Exp.Word).text
		if !among(strings.TrimPrefix(operator, ":"), "- = + ?") {
			return word{text: unknown(name)}
		}
	}
	value.text = choose(name, value.text, set, operator, other)
	if strings.HasSuffix(operator, "=") {
		s.assign(name, word{value.text, s.locationOf(e)})
	}
	return value
}

func (s *shell) variable(name string) (value word, set bool) {
	if n, err := strconv.Atoi(name); err == nil {
		all := s.p.env["@"]
		switch args := strings.Split(all.text, separator); {
		case n == 0:
			return word{text: "./" + supplied("0")}, true
		case all.text == unknown("@") || all.text == "" || n > len(args):
			return word{}, false
		default:
			return word{args[n-1], all.at}, true
		}
	}
	if _, set := s.p.env[name]; !set {
		switch name {
		case "PWD":
			return word{text: cmp.Or(s.p.dir, ".")}, true
		case "HOSTNAME":
			return word{text: supplied(name)}, true
		}
	}
	if name == "@" || name == "*" {
		return s.p.env["@"], true
	}
	return s.p.lookup(name)
}

// substitution traces the commands in $(…) and returns their output, as far as it is known.
func (s *shell) substitution(c *syntax.CmdSubst) string {
	s.fork().list(c.Stmts)
	if len(c.Stmts) == 1 {
		if call, ok := c.Stmts[0].Cmd.(*syntax.CallExpr); ok && len(call.Args) > 0 {
			switch call.Args[0].Lit() {
			case "pwd":
				return cmp.Or(s.p.dir, ".")
			case "hostname", "nproc":
				return supplied(call.Args[0].Lit())
			case "which", "command":
				return cmp.Or(call.Args[len(call.Args)-1].Lit(), unknown("…"))
			}
		}
	}
	return unknown("…")
}
