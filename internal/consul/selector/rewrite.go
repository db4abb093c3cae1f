package selector

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/go-bexpr/grammar"
)

// rewriter rewrites a filter expression to add two features of Consul's filters that the library
// lacks. First, a selector that names an unknown field is an error even if there is no data.
// Second, a selector that passes through a list of structs ("Checks.Status == critical") matches if
// any element matches.
type rewriter struct {
	in    reflect.Type
	names int // number of variables introduced; 0 if the expression needs no rewriting

	paths [][]string // the selectors that were resolved
}

// fieldNamed returns the type of the field that an expression refers to by name. The tag bexpr
// renames a field, or hides it if the tag is "-".
func fieldNamed(in reflect.Type, name string) (reflect.Type, bool) {
	for field := range in.Fields() {
		if name != "-" && name != "" && field.Tag.Get("bexpr") == name {
			return field.Type, true
		}
	}
	field, ok := in.FieldByName(name)
	return field.Type, ok && field.Tag.Get("bexpr") == ""
}

// invalidSelector returns Consul's error for an invalid selector.
func invalidSelector(s grammar.Selector) error {
	return fmt.Errorf("Selector %q is not valid", s.String()) //lint:ignore ST1005 clients match on this text
}

// precedence returns the precedence of an expression. The precedence is used to omit unnecessary
// parentheses, because each pair of parentheses makes the library's parser backtrack four times.
func precedence(e grammar.Expression) int {
	switch e := e.(type) {
	case *grammar.BinaryExpression:
		if e.Operator == grammar.BinaryOpOr {
			return 0
		}
		return 1
	case *grammar.UnaryExpression:
		return 2
	}
	return 3
}

// formatOperand formats e as an operand, adding parentheses if its precedence is below least.
func (s *rewriter) formatOperand(e grammar.Expression, least int, bound []string) (string, error) {
	text, err := s.format(e, bound)
	if precedence(e) < least {
		text = "(" + text + ")"
	}
	return text, err
}

// format formats e as text. bound lists the names bound by enclosing collection expressions.
func (s *rewriter) format(e grammar.Expression, bound []string) (string, error) {
	switch e := e.(type) {
	case *grammar.UnaryExpression:
		inner, err := s.formatOperand(e.Operand, 2, bound)
		return "not " + inner, err
	case *grammar.BinaryExpression:
		own, word := precedence(e), " and "
		if e.Operator == grammar.BinaryOpOr {
			word = " or "
		}
		left, err := s.formatOperand(e.Left, own+1, bound)
		if err != nil {
			return "", err
		}
		right, err := s.formatOperand(e.Right, own, bound)
		return left + word + right, err
	case *grammar.CollectionExpression:
		return s.collection(e, bound)
	case *grammar.MatchExpression:
		return s.match(e, bound)
	}
	return "", fmt.Errorf("unknown expression %T", e)
}

func (s *rewriter) collection(e *grammar.CollectionExpression, bound []string) (string, error) {
	if _, err := s.resolveSelector(e.Selector, bound); err != nil {
		return "", err
	}
	b := e.NameBinding
	names := b.Default
	switch b.Mode {
	case grammar.CollectionBindIndexAndValue:
		names = b.Index + ", " + b.Value
	case grammar.CollectionBindIndex:
		names = b.Index + ", _"
	case grammar.CollectionBindValue:
		names = "_, " + b.Value
	}
	inner, err := s.format(e.Inner, append(slices.Clone(bound), b.Default, b.Index, b.Value))
	return fmt.Sprintf("(%s %s as %s { %s })", strings.ToLower(string(e.Op)), formatSelector(e.Selector.Path), names, inner), err
}

func (s *rewriter) match(e *grammar.MatchExpression, bound []string) (string, error) {
	at, err := s.resolveSelector(e.Selector, bound)
	if err != nil || at == 0 {
		return formatComparison(e, formatSelector(e.Selector.Path)), err
	}
	s.names++
	each := "each" + strconv.Itoa(s.names)
	inner := formatComparison(e, formatSelector(append([]string{each}, e.Selector.Path[at:]...)))
	return fmt.Sprintf("(any %s as %s { %s })", formatSelector(e.Selector.Path[:at]), each, inner), nil
}

// resolveSelector validates a selector against the struct fields. If the selector passes through a
// list of structs without indexing it, the result is the length of the selector prefix that names
// the list.
func (s *rewriter) resolveSelector(sel grammar.Selector, bound []string) (int, error) {
	if len(sel.Path) == 0 || slices.Contains(bound, sel.Path[0]) {
		return 0, nil
	}
	s.paths = append(s.paths, sel.Path)
	in, list := s.in, 0
	for i, part := range sel.Path {
		switch in.Kind() {
		case reflect.Struct:
			field, ok := fieldNamed(in, part)
			if !ok {
				return 0, invalidSelector(sel)
			}
			in = field
		case reflect.Map:
			in = in.Elem()
		case reflect.Slice:
			in = in.Elem()
			if _, err := strconv.Atoi(part); err == nil {
				continue
			}
			field, ok := in, in.Kind() == reflect.Struct
			if ok {
				field, ok = fieldNamed(in, part)
			}
			if !ok {
				return 0, invalidSelector(sel)
			}
			in, list = field, i
		case reflect.Interface:
			return list, nil // nested fields are known only at run time
		default:
			return 0, invalidSelector(sel)
		}
	}
	return list, nil
}

// formatComparison formats one comparison on the selector sel.
func formatComparison(e *grammar.MatchExpression, sel string) string {
	value := ""
	if e.Value != nil {
		value = literal(e.Value.Raw)
	}
	switch e.Operator {
	case grammar.MatchEqual:
		return sel + " == " + value
	case grammar.MatchNotEqual:
		return sel + " != " + value
	case grammar.MatchIn:
		return value + " in " + sel
	case grammar.MatchNotIn:
		return value + " not in " + sel
	case grammar.MatchContains:
		return sel + " contains " + value
	case grammar.MatchNotContains:
		return sel + " not contains " + value
	case grammar.MatchMatches:
		return sel + " matches " + value
	case grammar.MatchNotMatches:
		return sel + " not matches " + value
	case grammar.MatchIsEmpty:
		return sel + " is empty"
	case grammar.MatchIsNotEmpty:
		return sel + " is not empty"
	case grammar.MatchIsNil:
		return sel + " is nil"
	case grammar.MatchIsNotNil:
		return sel + " is not nil"
	}
	return ""
}

var (
	identifier = regexp.MustCompile(`^[a-zA-Z][a-zA-Z0-9_/]*$`)
	position   = regexp.MustCompile(`^[0-9]+$`)
)

// formatSelector formats a selector as text.
func formatSelector(parts []string) string {
	var b strings.Builder
	for i, p := range parts {
		switch {
		case i == 0:
			b.WriteString(p)
		case identifier.MatchString(p) || position.MatchString(p):
			b.WriteString("." + p)
		default:
			b.WriteString("[" + literal(p) + "]")
		}
	}
	return b.String()
}

// literal returns a quoted string for the grammar, which does not support escaped quotes.
func literal(s string) string {
	quoted := strconv.Quote(s)
	return `"` + strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `\u0022`) + `"`
}
