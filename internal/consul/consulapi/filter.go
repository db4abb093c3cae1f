package consulapi

import (
	"net/http"

	"holdfast.dev/holdfast/internal/consul/selector"
)

// filter is a compiled ?filter expression. A nil filter matches everything.
type filter struct{ by *selector.Evaluator }

// compile parses a filter for values of the same type as like.
func compile(expression string, like any) (*filter, error) {
	if expression == "" {
		return nil, nil
	}
	if err := selector.CheckText(expression); err != nil {
		return nil, refuse(http.StatusBadRequest, "Invalid filter: %v", err)
	}
	by, err := selector.Compile(expression, like)
	if err != nil {
		return nil, refuse(http.StatusInternalServerError, "Failed to create boolean expression evaluator: %v", err)
	}
	return &filter{by}, nil
}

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
