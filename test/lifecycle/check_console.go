package lifecycle

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// console is a `holdfast ui` that stays open from one step to the next.
type console struct {
	*host          // holds only the process and its log
	user    *host  // whose client context it uses
	cluster string // that it was started for
	browser browser
}

// consolePages maps a page of each API to a text that it must contain.
var consolePages = map[string]string{
	"overview": "Members", "keys?prefix=data/": "data", "services": "Services", "authorities": "web", "access": "Access",
}

// checkConsole fails unless the console on the admin's host shows the cluster. The console is
// restarted only for another host or another cluster, so it must survive all other steps.
func (w *world) checkConsole() {
	c := &w.console
	if w.released() {
		return
	}
	if c.user != w.admin() || c.cluster != w.history.cluster {
		w.openConsole()
	}
	for page, want := range consolePages {
		w.awaitQuickly("true", func() error {
			if !c.Running() {
				failf("the console on %s has exited:\n%s", c.user, c.log())
			}
			html, err := c.browser.load(page)
			if err == nil && !strings.Contains(html, want) {
				err = fmt.Errorf("%q is missing from %s", want, html)
			}
			if err != nil {
				return fmt.Errorf("the page %s of the console on %s: %w", page, c.user, err)
			}
			return nil
		})
	}
}

// openConsole replaces the console by one for the current cluster, and signs in.
func (w *world) openConsole() {
	c := &w.console
	if c.host == nil {
		c.host = &host{name: "console", dir: filepath.Join(w.dir, "console")}
		w.hosts = append(w.hosts, c.host)
		w.must("mkdir console")
	}
	c.Kill()
	c.user, c.cluster = w.admin(), w.history.cluster
	arguments := "ui -o json --context " + c.cluster
	w.spawn(c.host, arguments, fmt.Sprintf(`HOME=$W/%s exec "$TODAY" %s >console/log 2>&1`, c.user, arguments))
	w.awaitQuickly("true", func() error {
		if !c.Running() {
			failf("the console on %s has exited:\n%s", c.user, c.log())
		}
		text, _ := os.ReadFile(filepath.Join(c.dir, "log")) // it may not exist yet
		_, link, _ := strings.Cut(string(text), `"link": "`)
		link, _, complete := strings.Cut(link, `"`)
		if !complete {
			return fmt.Errorf("the console on %s has printed no link:\n%s", c.user, text)
		}
		return c.browser.signIn(link)
	})
}

// browser sends the requests that the console's script sends.
type browser struct {
	client       *http.Client
	base, secret string
}

func (b *browser) signIn(link string) error {
	jar, _ := cookiejar.New(nil) // never fails
	base, form, _ := strings.Cut(link, "#")
	*b = browser{client: &http.Client{Jar: jar, Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}, base: base}
	response, err := b.send(http.MethodPost, "session", form)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		failf("the console refuses its own link: %s", response.Status)
	}
	_, err = fmt.Fscan(response.Body, &b.secret)
	return err
}

// load returns the HTML of a page, or an error if the page shows a problem instead of its content.
func (b *browser) load(page string) (string, error) {
	response, err := b.send(http.MethodGet, page, "")
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	var reply struct{ State, HTML string }
	if err := json.NewDecoder(response.Body).Decode(&reply); err != nil {
		return "", err
	}
	for _, state := range []string{"denied", "unavailable", "failed"} {
		if strings.Contains(reply.HTML, `data-state="`+state+`"`) {
			reply.State = state
		}
	}
	if reply.State != "ok" {
		return "", fmt.Errorf("its state is %s: %s", reply.State, reply.HTML)
	}
	return reply.HTML, nil
}

func (b *browser) send(method, path, form string) (*http.Response, error) {
	r, err := http.NewRequest(method, b.base+path, strings.NewReader(form))
	if err != nil {
		return nil, err
	}
	r.Header = http.Header{
		"Origin": {strings.TrimSuffix(b.base, "/")}, "Content-Type": {"application/x-www-form-urlencoded"},
		"Holdfast-Console": {"1"}, "Holdfast-Session": {b.secret},
	}
	return b.client.Do(r)
}
