package lifecycle

import (
	"cmp"
	"fmt"
	"strings"
)

// command is the command of a step that a mishap disturbs.
type command struct {
	host      *host
	program   string  // the shell function that runs it on a host; empty: on
	arguments string  // $HOST stands for the host on which it runs, $CODE for a new file of a code
	others    []*host // where it runs if it is run on every host; nil: the other members
	secret    bool    // it replaces the recovery code, which it prints

	// done is set for a command that may be refused for a while, and is repeated until done accepts
	// its result.
	done func(result) bool
}

// line returns the command as it is typed on a host.
func (w *world) line(c command, on *host) string {
	line := fmt.Sprintf("%s %s %s", cmp.Or(c.program, "on"), on, strings.ReplaceAll(c.arguments, "$HOST", on.name))
	if strings.Contains(line, "$CODE") {
		line = strings.ReplaceAll(line, "$CODE", w.newFile("codes/"))
	}
	if c.secret {
		line += " --yes >" + w.newFile("codes/")
	}
	return line
}

// perform runs the command of a step, and returns the result of the run that counts. With a mishap
// that result can be a failure, such as "already done". In both cases the caller has to observe the
// effect.
func (w *world) perform(c command) result {
	if w.mishap.perform != nil {
		return w.mishap.perform(w, c)
	}
	return w.undisturbed(c)
}

// undisturbed runs a command that has to succeed.
func (w *world) undisturbed(c command) (r result) {
	line := w.line(c, c.host)
	if c.done == nil {
		return w.must("%s", line)
	}
	w.await(line, func() error {
		if r = w.ask("%s", line); !c.done(r) {
			return fmt.Errorf("`%s` fails with %s", line, r)
		}
		return nil
	})
	return r
}

// administer performs a command on the admin's host, and follows its hints.
func (w *world) administer(format string, args ...any) result {
	r := w.perform(command{host: w.admin(), arguments: fmt.Sprintf(format, args...)})
	w.followHints(w.admin(), r.text())
	return r
}
