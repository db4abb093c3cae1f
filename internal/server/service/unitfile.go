package service

import (
	"errors"
	"strings"
)

// properties splits the output of `systemctl show`.
func properties(text string) map[string]string {
	p := map[string]string{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		p[key] = value
	}
	return p
}

// parseCommandLine returns the arguments in the ExecStart property, without the program. The
// property has the form "{ path=… ; argv[]=PROGRAM ARG… ; … }".
func parseCommandLine(property string) ([]string, error) {
	_, rest, _ := strings.Cut(property, " argv[]=")
	line, _, _ := strings.Cut(rest, " ; ")
	args := strings.Fields(line)
	switch {
	case len(args) < 2 || args[1] != "server":
		return nil, errors.New("the unit's ExecStart= does not run `holdfast server`")
	case strings.Contains(line, "$"):
		return nil, errors.New("the unit's ExecStart= contains variables: move those settings to the configuration file")
	}
	return args[1:], nil
}

// unitFile holds the raw settings of the unit and its drop-ins.
type unitFile struct {
	execStart   string
	credentials map[string]credential
	service     []setting // the section [Service], in order
}

type setting struct{ key, value string }

type credential struct {
	path      string
	encrypted bool
}

// parseUnitFile reads the output of `systemctl cat`. A later setting overrides an earlier setting.
func parseUnitFile(text string) unitFile {
	f := unitFile{credentials: map[string]credential{}}
	var continued, section string
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
			continue
		}
		if start, ok := strings.CutSuffix(line, `\`); ok {
			continued += start + " "
			continue
		}
		key, value, _ := strings.Cut(continued+line, "=")
		key, value, continued = strings.TrimSpace(key), strings.TrimSpace(value), ""
		if strings.HasPrefix(key, "[") {
			section = key
		} else if key != "" && section == "[Service]" {
			f.service = append(f.service, setting{key, value})
		}
		switch key {
		case "ExecStart":
			f.execStart = value
		case "LoadCredential", "LoadCredentialEncrypted":
			if value == "" {
				clear(f.credentials)
				continue
			}
			name, path, _ := strings.Cut(value, ":")
			f.credentials[name] = credential{path: path, encrypted: key == "LoadCredentialEncrypted"}
		}
	}
	return f
}
