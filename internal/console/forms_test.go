package console

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

func TestEveryFormIsInTheBrowserTest(t *testing.T) {
	const file = "../../test/console/forms.test.js"
	table, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	for _, section := range append(allSections(), agentSections()...) {
		for route := range section.Routes {
			if !strings.HasPrefix(route, "GET ") && !strings.Contains(string(table), strconv.Quote(route)+":") {
				t.Errorf("the table of forms in %s has no entry for %q", file, route)
			}
		}
	}
}
