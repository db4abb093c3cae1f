package doctor

import (
	"errors"
	"io"
	"maps"
	"runtime"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// maxScript is the maximum size of a script that doctor parses.
const maxScript = 256 << 10

// shell traces a script without executing it. If a condition cannot be evaluated, every branch is
// traced. Variables whose values differ between branches are treated as unknown.
type shell struct {
	x         *audit
	p         *process        // its env also includes unexported variables
	local     map[string]bool // unexported variables
	functions map[string]*function
	jumps     *[]*shell // the state at each break and continue of the current loop
	origin    location  // location of the script's first line
	exportAll bool      // set -a
	ended     bool      // terminated by exit, exec or return
}

type function struct {
	body   *syntax.Stmt
	origin location
	called bool
}

// scriptFile checks a script that no other input runs.
func (x *audit) scriptFile(name string, data []byte, asked bool) {
	if !asked && !x.signs.name.Match(data) && !x.signs.setting.Match(data) {
		return
	}
	p := x.hostProcess(location{name, 1})
	x.tracing[name] = true
	defer delete(x.tracing, name)
	x.traceWith(p, func() {
		before := x.outcomes
		s := x.shell(p, word{string(data), p.at}, wordsAt(p.at, unknown("@")))
		if x.outcomes == before && isVariablesOnly(data) {
			x.system.variables(x, s.p)
		}
	})
}

// isVariablesOnly reports whether each line of a script is an assignment.
func isVariablesOnly(data []byte) bool {
	_, other := definitionsOf("", data)
	return other == 0
}

// shell traces a script with the given arguments.
func (x *audit) shell(p *process, script word, args []word) *shell {
	s := &shell{x: x, p: p, local: map[string]bool{}, functions: map[string]*function{}}
	s.setArguments(args, script.at)
	s.source(script)
	for _, name := range sortedKeys(s.functions) { // an init system may call these functions
		if f := s.functions[name]; !f.called {
			s.fork().call(f, wordsAt(f.origin, unknown("@")))
		}
	}
	return s
}

// source traces a script in the current shell.
func (s *shell) source(script word) {
	if !s.x.spend(len(script.text)/8, script.at) {
		return
	}
	relevant := func() bool {
		return s.p.related || s.x.signs.name.MatchString(script.text) || s.x.signs.setting.MatchString(script.text)
	}
	if len(script.text) > maxScript {
		if relevant() {
			s.x.addUnevaluated(notRead, script.at, "this script is too long and was not evaluated")
		}
		return
	}
	if line := template([]byte(script.text)); line > 0 && relevant() {
		s.x.addUnevaluated(notResolved, location{script.at.file, script.at.line + line - 1}, notRendered)
		return
	}
	file, err := parseScript(script.text)
	if err != nil {
		if at := script.at; relevant() {
			if e, ok := errors.AsType[syntax.ParseError](err); ok {
				at.line += int(e.Pos.Line()) - 1
			}
			s.x.addUnevaluated(notRead, at, "invalid shell syntax, or the script is nested too deeply")
		}
		return
	}
	outer := s.origin
	s.origin = script.at
	s.list(file.Stmts)
	s.origin = outer
}

// parseScript parses a script, and works around a difference between the parser and real shells.
// The parser continues a command after a comment that ends with a backslash, whereas a shell ends
// the command there and drops its remaining flags.
func parseScript(text string) (*syntax.File, error) {
	file, err := syntax.NewParser(syntax.KeepComments(true)).Parse(depthLimitReader{strings.NewReader(text)}, "")
	if err != nil {
		return nil, err
	}
	plain := []byte(text)
	syntax.Walk(file, func(n syntax.Node) bool {
		if c, ok := n.(*syntax.Comment); ok {
			at := min(int(c.Pos().Offset()), len(text))
			if line, _, _ := strings.Cut(text[at:], "\n"); strings.HasSuffix(line, `\`) {
				plain[at+len(line)-1] = '.'
			}
		}
		return true
	})
	if string(plain) == text {
		return file, nil
	}
	return syntax.NewParser().Parse(depthLimitReader{strings.NewReader(string(plain))}, "")
}

// depthLimitReader is a reader that fails when the call stack is too deep. The parser is recursive
// and has no nesting limit. Because the parser reads its input in small chunks while recursing, the
// reader can enforce a depth limit.
type depthLimitReader struct{ io.Reader }

func (r depthLimitReader) Read(p []byte) (int, error) {
	const maxFrames = 2000
	if runtime.Callers(maxFrames, make([]uintptr, 1)) > 0 {
		return 0, errors.New("nested too deeply")
	}
	return r.Reader.Read(p[:min(len(p), 1024)])
}

func (s *shell) locationOf(n syntax.Node) location {
	return location{s.origin.file, s.origin.line + max(int(n.Pos().Line()), 1) - 1}
}

func (s *shell) fork() *shell {
	c := *s
	s.x.spend(len(s.p.env), s.p.at)
	c.p, c.local, c.ended = s.p.child(), maps.Clone(s.local), false
	return &c
}

// traceBranches traces alternative branches, and continues with the state common to the branches
// that do not terminate.
func (s *shell) traceBranches(alternatives ...func(*shell)) {
	var result *shell
	for _, follow := range alternatives {
		if s.x.steps > maxSteps {
			return
		}
		c := s.fork()
		switch follow(c); {
		case c.ended:
		case result == nil:
			result = c
		default:
			result.merge(c)
		}
	}
	if s.ended = result == nil; result != nil {
		*s.p, s.local, s.exportAll = *result.p, result.local, result.exportAll
	}
}

func skip(*shell) {}

// loop traces a loop body until the state reaches a fixed point. A variable that differs between
// iterations becomes unknown, even for commands that precede its assignment.
func (s *shell) loop(body []*syntax.Stmt) {
	for s.x.steps <= maxSteps {
		before := s.fork()
		var jumps []*shell
		s.traceBranches(skip, func(s *shell) {
			s.jumps = &jumps
			s.list(body)
		})
		for _, other := range jumps {
			s.merge(other)
		}
		sameValues := maps.EqualFunc(s.p.env, before.p.env, func(a, b word) bool { return a.text == b.text })
		if sameValues && maps.Equal(s.local, before.local) && s.p.dir == before.p.dir && len(s.p.unknownEnvSources) == len(before.p.unknownEnvSources) {
			return
		}
	}
}

func (s *shell) merge(other *shell) {
	for _, source := range other.p.unknownEnvSources {
		if !slices.Contains(s.p.unknownEnvSources, source) {
			s.p.addUnknownEnvSource(source)
		}
	}
	for _, g := range other.p.missing {
		s.p.addGap(g.finding, g.text)
	}
	if s.p.dir != other.p.dir {
		s.p.dir = unknown("PWD")
	}
	for name, b := range other.p.env {
		if _, ok := s.p.env[name]; !ok {
			s.p.env[name], s.local[name] = word{unknown(name), b.at}, other.local[name]
		}
	}
	for name, a := range s.p.env {
		switch b, ok := other.p.env[name]; {
		case !ok:
			a.text = unknown(name)
		case s.local[name] != other.local[name]:
			a.text, s.local[name] = unknown(name), false
		default:
			a.text = common(name, a.text, b.text)
		}
		s.p.env[name] = a
	}
}

// common returns the common prefix of two values, followed by an unknown suffix.
func common(name, a, b string) string {
	const between = " \t\n," + separator
	if a == b {
		return a
	}
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] && a[n] < 0x80 {
		n++
	}
	restA, restB := a[n:], b[n:]
	if !strings.ContainsAny(restA+restB, between) {
		return a[:n] + unknown(name)
	}
	if restA == "" && strings.ContainsAny(restB[:1], between) || restB == "" && strings.ContainsAny(restA[:1], between) {
		return a[:n] + (restA + restB)[:1] + unknown(name)
	}
	n = strings.LastIndexAny(a[:n], between) + 1
	if n > 0 && a[n-1] == ',' && strings.ContainsAny(restA+restB, " \t\n"+separator) {
		return a[:n] + unknown(name) + " " + unknown(name)
	}
	return a[:n] + unknown(name)
}

func (s *shell) list(statements []*syntax.Stmt) {
	for _, st := range statements {
		if s.ended {
			return
		}
		s.statement(st, false)
	}
}

// statement traces one statement. If piped is true, it returns the embedded file that holds the
// statement's output.
func (s *shell) statement(st *syntax.Stmt, piped bool) (output string) {
	depth, input, fed := s.p.depth, s.p.input, s.p.stdinRedirected
	defer func() { s.p.depth, s.p.input, s.p.stdinRedirected = depth, input, fed }()
	if !s.x.spend(1, s.locationOf(st)) || !s.x.descend(s.p) {
		return ""
	}
	var targets []*syntax.Redirect
	for _, r := range st.Redirs {
		switch r.Op {
		case syntax.Hdoc, syntax.DashHdoc, syntax.WordHdoc:
			s.p.input = s.x.embed("input", s.hereDocument(r))
			s.x.enqueueEmbedded(s.p.input)
		case syntax.RdrIn:
			s.p.input, _ = s.x.locate(s.p, s.text(r.Word))
			s.p.stdinRedirected = true
		case syntax.RdrOut, syntax.AppOut, syntax.RdrAll, syntax.AppAll, syntax.RdrClob:
			targets = append(targets, r)
		}
	}
	if call, ok := st.Cmd.(*syntax.CallExpr); ok {
		output = s.simple(call, piped || len(targets) > 0)
	} else {
		s.compound(st.Cmd)
	}
	s.ended = s.ended && !st.Background
	for _, r := range targets {
		content := output
		if r.N != nil && r.N.Value != "1" {
			content = ""
		}
		s.x.write(s.p, s.text(r.Word), content, r.Op == syntax.AppOut || r.Op == syntax.AppAll)
	}
	return output
}

func (s *shell) compound(command syntax.Command) {
	switch c := command.(type) {
	case *syntax.Block:
		s.list(c.Stmts)
	case *syntax.Subshell:
		s.fork().list(c.Stmts)
	case *syntax.BinaryCmd:
		s.binary(c)
	case *syntax.IfClause:
		s.conditional(c)
	case *syntax.WhileClause:
		s.list(c.Cond)
		s.loop(slices.Concat(c.Do, c.Cond))
	case *syntax.ForClause:
		if loop, ok := c.Loop.(*syntax.WordIter); ok {
			s.assign(loop.Name.Value, word{supplied(loop.Name.Value), s.locationOf(loop)})
		}
		s.loop(c.Do)
	case *syntax.CaseClause:
		alternatives := []func(*shell){skip}
		for _, item := range c.Items {
			if len(item.Patterns) == 1 && item.Patterns[0].Lit() == "*" {
				alternatives[0] = func(s *shell) { s.ended = true }
			}
			alternatives = append(alternatives, func(s *shell) { s.list(item.Stmts) })
		}
		s.traceBranches(alternatives...)
	case *syntax.FuncDecl:
		if c.Name != nil {
			s.functions[c.Name.Value] = &function{body: c.Body, origin: s.origin}
		}
	case *syntax.DeclClause:
		s.declare(c)
	case *syntax.TimeClause:
		if c.Stmt != nil {
			s.statement(c.Stmt, false)
		}
	case *syntax.CoprocClause:
		s.fork().statement(c.Stmt, false)
	}
}

// chain flattens a sequence of statements joined by the same operator.
func chain(c *syntax.BinaryCmd) []*syntax.Stmt {
	all := []*syntax.Stmt{c.Y}
	for {
		left, ok := c.X.Cmd.(*syntax.BinaryCmd)
		if !ok || left.Op != c.Op || c.X.Negated || len(c.X.Redirs) > 0 {
			all = append(all, c.X)
			slices.Reverse(all)
			return all
		}
		c, all = left, append(all, left.Y)
	}
}

func (s *shell) binary(c *syntax.BinaryCmd) {
	all := chain(c)
	if c.Op == syntax.Pipe || c.Op == syntax.PipeAll {
		input := s.p.input
		for _, st := range all {
			part := s.fork()
			part.p.input, part.p.stdinRedirected = input, part.p.stdinRedirected || st != all[0]
			input = part.statement(st, true)
		}
		return
	}
	for len(all) > 1 {
		holds, known := s.evalTest(all[0])
		if !known {
			break
		}
		if holds != (c.Op == syntax.AndStmt) {
			return
		}
		all = all[1:]
	}
	if s.statement(all[0], false); len(all) > 1 && !s.ended {
		s.traceBranches(skip, func(s *shell) { s.list(all[1:]) })
	}
}

func (s *shell) conditional(c *syntax.IfClause) {
	holds, known := len(c.Cond) == 0, len(c.Cond) == 0 // an else branch has no condition
	if len(c.Cond) == 1 {
		holds, known = s.evalTest(c.Cond[0])
	}
	then := func(s *shell) { s.list(c.Then) }
	otherwise := func(s *shell) {
		if c.Else != nil {
			s.conditional(c.Else)
		}
	}
	switch {
	case !known:
		s.list(c.Cond)
		s.traceBranches(then, otherwise)
	case holds:
		then(s)
	default:
		otherwise(s)
	}
}

// evalTest evaluates the tests that typically guard an optional file or option: -f FILE, -n TEXT
// and -z TEXT.
func (s *shell) evalTest(st *syntax.Stmt) (holds, known bool) {
	var operator string
	var operand *syntax.Word
	switch c := st.Cmd.(type) {
	case *syntax.CallExpr:
		if len(c.Args) == 4 && c.Args[0].Lit() == "[" || len(c.Args) == 3 && c.Args[0].Lit() == "test" {
			operator, operand = c.Args[1].Lit(), c.Args[2]
		}
	case *syntax.TestClause:
		if test, ok := c.X.(*syntax.UnaryTest); ok {
			operator = test.Op.String()
			operand, _ = test.X.(*syntax.Word)
		}
	}
	if operand == nil || !among(operator, "-f -r -e -n -z") {
		return false, false
	}
	value := s.text(operand)
	if among(operator, "-n -z") { // the script's caller may set a variable that is empty here
		return (operator == "-n") != st.Negated, value.text != "" && !mayBeEmpty(value.text)
	}
	name, found := s.x.locate(s.p, value)
	return !st.Negated, found && (s.x.contents[name] != nil || s.x.regular(name) && !s.x.maybeOtherHost(name, value.at))
}
