// Package selector compiles the boolean expressions of Consul's ?filter parameter and of its
// binding rules. It bounds the work of parsing an expression, and rejects unknown fields.
package selector

import (
	"errors"
	"fmt"
	"reflect"
	"unicode/utf8"

	"github.com/hashicorp/go-bexpr"
	"github.com/hashicorp/go-bexpr/grammar"
)

const (
	maxBytes = 16 << 10

	// maxExpressions bounds the work of parsing. Each level of nested parentheses quadruples the
	// work. Six levels are always within the limit.
	maxExpressions = 2_000_000
)

// Evaluator is a compiled expression. It is not safe for concurrent use.
type Evaluator struct {
	*bexpr.Evaluator
	Paths [][]string // the fields that the expression refers to
}

// CheckText returns an error if an expression is too long or is not valid UTF-8.
func CheckText(expression string) error {
	switch {
	case len(expression) > maxBytes:
		return fmt.Errorf("the expression is longer than %d bytes", maxBytes)
	case !utf8.ValidString(expression):
		return errors.New("the expression is not valid UTF-8")
	}
	return nil
}

// Compile parses an expression for values of the same type as like.
func Compile(expression string, like any) (*Evaluator, error) {
	if err := CheckText(expression); err != nil {
		return nil, err
	}
	tree, err := grammar.Parse("", []byte(expression), grammar.MaxExpressions(maxExpressions))
	if err != nil {
		return nil, err
	}
	s := rewriter{in: reflect.TypeOf(like)}
	rewritten, err := s.format(tree.(grammar.Expression), nil)
	if err != nil {
		return nil, err
	}
	if s.names > 0 {
		expression = rewritten
	}
	e, err := bexpr.CreateEvaluator(expression, bexpr.WithMaxExpressions(maxExpressions))
	if err != nil {
		return nil, err
	}
	return &Evaluator{Evaluator: e, Paths: s.paths}, nil
}
