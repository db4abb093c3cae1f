package consulapi

import (
	"net/http"
	"reflect"
	"unicode/utf8"

	"github.com/hashicorp/go-bexpr"
	"github.com/hashicorp/go-bexpr/grammar"
)

// filter is a compiled ?filter expression. A nil filter matches everything.
type filter struct{ by *bexpr.Evaluator }

// compile parses a filter for values of the same type as like.
func compile(expression string, like any) (*filter, error) {
	if expression == "" {
		return nil, nil
	}
	if len(expression) > maxFilter {
		return nil, refuse(http.StatusBadRequest, "Invalid filter: the expression is longer than %d bytes", maxFilter)
	}
	if !utf8.ValidString(expression) {
		return nil, refuse(http.StatusBadRequest, "Invalid filter: the expression is not valid UTF-8")
	}
	tree, err := grammar.Parse("", []byte(expression), grammar.MaxExpressions(maxExpressions))
	if err == nil {
		s := rewriter{in: reflect.TypeOf(like)}
		spelled := ""
		if spelled, err = s.format(tree.(grammar.Expression), nil); s.names > 0 {
			expression = spelled
		}
	}
	var by *bexpr.Evaluator
	if err == nil {
		by, err = bexpr.CreateEvaluator(expression, bexpr.WithMaxExpressions(maxExpressions))
	}
	if err != nil {
		return nil, refuse(http.StatusInternalServerError, "Failed to create boolean expression evaluator: %v", err)
	}
	return &filter{by}, nil
}

// maxExpressions bounds the work of parsing one filter. Each level of nested parentheses quadruples
// the work. Six levels are always within the limit.
const maxExpressions = 2_000_000

// matches reports whether v matches the filter.
func (f *filter) matches(v any) (bool, error) {
	if f == nil {
		return true, nil
	}
	ok, err := f.by.Evaluate(v)
	if err != nil {
		return false, refuse(http.StatusInternalServerError, "Failed to execute filter: %v", err)
	}
	return ok, nil
}

// applyFilter returns the elements of all that match the filter expression.
func applyFilter[T any](expression string, all []T) ([]T, error) {
	var like T
	f, err := compile(expression, like)
	if err != nil || f == nil {
		return all, err
	}
	out := all[:0]
	for _, v := range all {
		ok, err := f.matches(v)
		if err != nil {
			return nil, err
		}
		if ok {
			out = append(out, v)
		}
	}
	return out, nil
}
