package toolcmd

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"html"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/console"
)

// redirectPage is a private file that forwards a browser to the console's link. Other users can read
// the arguments of a process, so the browser is given the name of this file instead of the link.
type redirectPage struct {
	mu  sync.Mutex
	dir string
}

// open starts the user's browser, if this session has one. A failure is only a warning, because the
// link has been printed.
func (p *redirectPage) open(link string, warnings io.Writer) {
	browser := browserCommand()
	if len(browser) == 0 {
		return
	}
	warn := func(err error) {
		fmt.Fprintf(warnings, "warning: cannot open a browser: %v\nhint: open the link yourself\n", err)
	}
	name, err := p.write(link)
	if err != nil {
		warn(err)
		return
	}
	cmd := exec.Command(browser[0], append(browser[1:], (&url.URL{Scheme: "file", Path: name}).String())...)
	detach(cmd)
	if err := cmd.Start(); err != nil {
		warn(err)
		return
	}
	go func() {
		if err := cmd.Wait(); err != nil {
			warn(fmt.Errorf("%s: %w", browser[0], err))
		}
	}()
}

func (p *redirectPage) write(link string) (name string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dir, err = os.MkdirTemp("", "holdfast-ui-"); err != nil {
		return "", err
	}
	name = filepath.Join(p.dir, "console.html")
	page := `<!doctype html><title>Holdfast</title><meta http-equiv="refresh" content="0;url=` + html.EscapeString(link) + `">`
	return name, os.WriteFile(name, []byte(page), 0o600)
}

// remove deletes the file, if it exists.
func (p *redirectPage) remove() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dir != "" && os.RemoveAll(p.dir) == nil {
		p.dir = ""
	}
}

// browserCommand returns the command that opens a URL, or nil in a session without a display. Under
// sudo it also returns nil, because the browser would run as root.
func browserCommand() []string {
	first, _, _ := strings.Cut(os.Getenv("BROWSER"), ":")
	switch {
	case os.Getenv("SUDO_USER") != "":
		return nil
	case strings.TrimSpace(first) != "":
		return strings.Fields(strings.TrimSuffix(strings.TrimSpace(first), "%s"))
	case runtime.GOOS == "darwin":
		return []string{"open"}
	case cmp.Or(os.Getenv("DISPLAY"), os.Getenv("WAYLAND_DISPLAY")) != "":
		return []string{"xdg-open"}
	}
	return nil
}

// offerLinks prints a new link whenever the user presses Enter, and returns the sentence that says
// so. It returns "" unless in is a terminal.
func offerLinks(ctx context.Context, in io.Reader, out io.Writer, ui *console.Local) string {
	f, ok := in.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return ""
	}
	failBackgroundReads()
	go func() {
		// A read fails while the process is in the background, from which it can return.
		for lines := bufio.NewReader(f); ; {
			if _, err := lines.ReadString('\n'); err == nil {
				fmt.Fprintf(out, "New console link: %s\n", ui.NewLink())
			} else if !wait.For(ctx, time.Second) {
				return
			}
		}
	}()
	return "Press Enter for a new link. "
}
