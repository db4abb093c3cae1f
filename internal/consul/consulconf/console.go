package consulconf

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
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
	c.Consul.BrowserURLs = s.ui.urls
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

// addBrowserURL adds the origin of a value of -ui-url, in the form that browsers send.
func (r *reader) addBrowserURL(text string) error {
	u, err := url.Parse(strings.ToLower(text))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return errors.New("expected a URL such as https://consul.example.com")
	}
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
	r.settings.ui.urls = append(r.settings.ui.urls, url.URL{Scheme: u.Scheme, Host: strings.TrimSuffix(u.Host, defaultPort)})
	return nil
}
