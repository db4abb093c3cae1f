package caimport

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// layout holds the paths of a CA's files. A field is empty if the CA has no such file.
type layout struct {
	cert, key, index, serial, crlNumber string
	newCerts                            string
	lists                               []string // candidate CRL files
}

// first returns the first of the named files in dir that exists, or whose existence cannot be
// determined.
func first(dir string, names ...string) string {
	for _, name := range names {
		name = filepath.Join(dir, name)
		if _, err := os.Stat(name); err == nil || os.IsPermission(err) {
			return name
		}
	}
	return ""
}

// usualLayout finds files by the conventional names that OpenSSL, easy-rsa, cfssl and common
// tutorials use.
func usualLayout(dir string) layout {
	return layout{
		cert:  first(dir, "cacert.pem", "ca.crt", "ca.pem", "certs/ca.cert.pem", "certs/intermediate.cert.pem", "certs/cacert.pem", "certs/ca.crt"),
		key:   first(dir, "private/cakey.pem", "private/ca.key", "private/ca.key.pem", "private/intermediate.key.pem", "cakey.pem", "ca.key", "ca-key.pem"),
		index: first(dir, "index.txt", "index", "db/index"), serial: first(dir, "serial", "db/serial"), crlNumber: first(dir, "crlnumber", "db/crlnumber"),
		newCerts: cmp.Or(first(dir, "newcerts", "certs_by_serial", "certs"), dir),
		lists:    []string{first(dir, "crl.pem", "crl/ca.crl.pem", "crl/intermediate.crl.pem")},
	}
}

// findLayout locates a CA's files in a directory, and imports the settings from its configuration.
func (s *Source) findLayout(dir string) (layout, error) {
	name := s.o.Config
	if name == "" {
		if first(dir, "pki/index.txt") != "" {
			dir = filepath.Join(dir, "pki")
		}
		var err error
		if name, err = findConfig(dir); err != nil {
			return layout{}, err
		}
	}
	if name == "" {
		if s.o.Section != "" {
			return layout{}, fmt.Errorf("--section requires a configuration file, but %s has none; specify one with --config FILE", dir)
		}
		s.note("%s has no openssl ca configuration, so no policy is imported. Use --config FILE to specify one, such as /etc/ssl/openssl.cnf", dir)
		return usualLayout(cmp.Or(first(dir, "demoCA"), dir)), nil
	}
	env, err := s.environment(dir)
	if err != nil {
		return layout{}, err
	}
	c, err := loadConfig(name, env)
	if err != nil {
		return layout{}, err
	}
	s.Files = append(s.Files, name)
	own := &section{c: c, name: s.o.Section}
	if own.name == "" {
		own.name = own.in("ca", "default_ca")
	}
	if own.get("database") == "" {
		return layout{}, cmp.Or(own.err, fmt.Errorf("%s: section %q has no database setting; select the CA's section with --section, as with openssl ca -name", name, own.name))
	}
	if err := s.importSettings(own); err != nil {
		return layout{}, cmp.Or(own.err, fmt.Errorf("%s: %w", name, err))
	}
	place := relocation(dir, own.get("database"), own.get("certificate"))
	usual := usualLayout(dir)
	l := layout{
		cert: cmp.Or(place(own.get("certificate")), usual.cert), key: cmp.Or(place(own.get("private_key")), usual.key), index: place(own.get("database")),
		serial: first("", place(own.get("serial"))), crlNumber: first("", place(own.get("crlnumber"))), newCerts: cmp.Or(place(own.get("new_certs_dir")), usual.newCerts),
		lists: append(usual.lists, first("", place(own.get("crl")))),
	}
	if _, err := os.Stat(l.index); err != nil && own.err == nil {
		return l, fmt.Errorf("the index configured in %s was not found in %s: %w. Specify the working directory of openssl ca: DIR --config %[1]s", name, dir, err)
	}
	return l, own.err
}

// findConfig returns the path of the CA configuration in dir, or an empty string if there is none.
func findConfig(dir string) (string, error) {
	if name := first(dir, "openssl-easyrsa.cnf"); name != "" {
		return name, nil
	}
	var found []string
	for _, name := range configsIn(dir) {
		text, err := userfile.ReadFile(name, maxConfig)
		if err != nil {
			return "", err
		}
		if plain := strings.ReplaceAll(string(text), "\x00", ""); strings.Contains(plain, "default_ca") || strings.Contains(plain, "database") || strings.Contains(plain, "\n.include") {
			found = append(found, name)
		}
	}
	if len(found) > 1 {
		return "", fmt.Errorf("found several configuration files (%s); select one with --config FILE", strings.Join(found, ", "))
	}
	return cmp.Or(found...), nil
}

// relocation returns a function that resolves the paths in a configuration. These paths may be
// relative to the directory where openssl ran, or may refer to another host. Files in dir take
// precedence, because dir may be a copy of a directory that still exists with different contents.
func relocation(dir, database, certificate string) func(string) string {
	below := func(home, name string) (string, bool) {
		rel, err := filepath.Rel(home, name)
		return rel, err == nil && filepath.IsLocal(rel)
	}
	moved := map[string]string{}
	// Prefer the directory that contains both the index and the certificate. Fall back to the
	// directory of the index.
	homes := []string{filepath.Dir(database)}
	for home := homes[0]; certificate != ""; home = filepath.Dir(home) {
		if _, ok := below(home, certificate); ok {
			homes = []string{home, homes[0]}
			break
		}
		if home == filepath.Dir(home) {
			break
		}
	}
	for _, home := range homes {
		index, _ := below(home, database)
		parts := strings.Split(filepath.ToSlash(home), "/")
		for i := 0; i <= len(parts) && moved[home] == ""; i++ {
			if to := filepath.Join(dir, filepath.Join(parts[i:]...)); first(to, index) != "" {
				moved[home] = to
			}
		}
	}
	return func(name string) string {
		if name == "" {
			return ""
		}
		for _, home := range homes {
			if rel, ok := below(home, name); ok && moved[home] != "" {
				return filepath.Join(moved[home], rel)
			}
		}
		return cmp.Or(first(dir, name), name)
	}
}

// environment returns a lookup function for configuration variables. It covers the user's
// environment and the variables that easy-rsa sets from its vars file.
func (s *Source) environment(dir string) (func(string) (string, bool), error) {
	vars := map[string]string{"EASYRSA_PKI": dir, "EASYRSA_CERT_EXPIRE": "825", "EASYRSA_CRL_DAYS": "180", "EASYRSA_DIGEST": "sha256"}
	if name := first(dir, "vars", "../vars"); name != "" && first(dir, "openssl-easyrsa.cnf") != "" {
		text, err := userfile.ReadText(name, maxConfig)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			if f := strings.Fields(line); len(f) >= 3 && f[0] == "set_var" && f[1] != "EASYRSA_PKI" {
				vars[f[1]] = strings.Trim(f[2], `"'`)
			}
		}
	}
	return func(name string) (string, bool) {
		if value, ok := s.o.Env(name); ok {
			return value, true
		}
		value, ok := vars[name]
		return value, ok
	}, nil
}
