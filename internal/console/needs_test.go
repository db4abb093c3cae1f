package console

import (
	"strings"
	"testing"
)

func TestEveryRouteStatesItsNeed(t *testing.T) {
	table := needs()
	for _, section := range allSections() {
		for pattern := range section.Routes {
			method, path, _ := strings.Cut(pattern, " /")
			if table.For(method, path) == nil {
				t.Errorf("%s has no entry in needs.go, so it would be offered to every user", pattern)
			}
		}
	}
}
