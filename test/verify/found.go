package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// foundMark stands between the check and the line number in the name of a found case.
const foundMark = ":found-"

// readFound returns the cases in foundFile as checks of the gate. Each line names a check of the
// search, whose requirements and rules apply, and then has the command that repeats the case.
func readFound(root string, all []lane) ([]task, error) {
	text, err := os.ReadFile(filepath.Join(root, foundFile))
	if err != nil {
		return nil, err
	}

	var tasks []task
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}

		origin, command, _ := strings.Cut(line, " ")
		t, ok := searchCheck(all, origin)
		if !ok || command == "" {
			return nil, fmt.Errorf("%s:%d: a line must have the LANE/CHECK of a search, a space and a command", foundFile, i+1)
		}

		// The name begins with that of the check, so that ONLY selects a check together with its cases.
		_, check, _ := strings.Cut(origin, "/")
		t.name = check + foundMark + strconv.Itoa(i+1)
		t.summaryOptional = t.summary != "" && !strings.HasSuffix(command, t.command)
		t.command = command
		t.alone = true // The search runs one check at a time, so a case may depend on idle cores.
		tasks = append(tasks, t)
	}
	return tasks, nil
}

// searchCheck returns the check of the search with the given LANE/CHECK, or LANE/CHECK:TEST.
func searchCheck(all []lane, name string) (task, bool) {
	name, _, _ = strings.Cut(name, ":")
	for _, l := range all {
		for _, c := range l.search {
			if t := (task{l.name, c}); t.String() == name {
				return t, true
			}
		}
	}
	return task{}, false
}

// addFound appends the cases that repeat a failure to foundFile, unless it has them.
func addFound(root string, res result) error {
	name := filepath.Join(root, foundFile)
	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	known := strings.Split(string(text), "\n")

	commands := res.reruns
	if len(commands) == 0 || res.repeatWhole {
		commands = []string{res.command} // A test of a fixed size is its own case.
	}
	// One bug can fail hundreds of seeds, and the gate has no time for all of them.
	commands = commands[:min(len(commands), maxFoundPerFailure)]

	file, err := os.OpenFile(name, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	for _, command := range commands {
		if line := res.task.String() + " " + command; !slices.Contains(known, line) {
			_, failure := fmt.Fprintln(file, line)
			err = errors.Join(err, failure)
		}
	}
	return errors.Join(err, file.Close())
}

const maxFoundPerFailure = 3
