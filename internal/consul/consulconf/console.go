package consulconf

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
)

const defaultConsolePath = "/ui/"

var (
	consolePathSyntax = regexp.MustCompile(`^(/[A-Za-z0-9_-]+)+/$`)
	apiPath           = regexp.MustCompile(`^/(v[0-9]+|holdfast/v1)/|^/holdfast/$`)
)

// console sets the path of the console, if the console is enabled. An unusable path causes only a
// warning, because earlier releases ignored the key, and an upgraded agent must still start.
func (r *reader) console(s *settings, c *config.Config, _ Options) error {
	if enabled := cmp.Or(s.ui.enabled, s.ui.previousEnabled, &s.dev); !*enabled {
		return nil
	}
	text := cmp.Or(s.ui.path, s.ui.previousPath)
	path := defaultConsolePath
	if inner := strings.Trim(text, "/"); inner != "" {
		path = "/" + inner + "/"
	}
	problem := ""
	switch {
	case !consolePathSyntax.MatchString(path):
		problem = "a path may contain only letters, digits, - and _"
	case apiPath.MatchString(path):
		problem = "the path belongs to the HTTP API"
	}
	if problem != "" {
		path = defaultConsolePath
		r.warn("", fmt.Sprintf("ui_config.content_path %q has no effect: %s; the console is at %s", text, problem, path))
	}
	c.Consul.Console = path
	return nil
}
