package config

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// Source splits KEK into the provider and the path or name that follows it.
func (s Seal) Source() (provider, at string, err error) {
	provider, at, ok := strings.Cut(s.KEK, ":")
	if !ok || at == "" || !slices.Contains([]string{"file", "env", "passphrase-file", "credential", "recovery-file", "kms", "transit", "tpm"}, provider) {
		return "", "", errors.New("invalid key encryption key (KEK) location: expected file:PATH, env:VARIABLE, passphrase-file:PATH, recovery-file:PATH, credential:NAME, kms:SOCKET, transit:URL or tpm:DEVICE")
	}
	return provider, at, nil
}

// EachPath calls visit for each local path that is set in c. The function may modify the path.
func (c *Config) EachPath(visit func(path *string) error) error {
	d := &c.Bootstrap.Discovery
	paths := []*string{&c.DataDir, &c.Bootstrap.WALDir, &c.JoinFile, &c.Cluster.SecretFile, &c.Cluster.Restore.CodeFile, &c.Seal.EncryptionConfig, &c.Tracing.CAFile, &d.CertFile, &d.KeyFile, &d.CACertFile}
	for _, t := range []*TLSFiles{&c.TLS.Client, &c.TLS.Peer} {
		paths = append(paths, &t.CertFile, &t.KeyFile, &t.ClientCertFile, &t.ClientKeyFile, &t.TrustedCAFile, &t.CRLFile)
	}
	for i, output := range c.Log.Outputs {
		if output != "default" && output != "stderr" && output != "stdout" {
			paths = append(paths, &c.Log.Outputs[i])
		}
	}
	if c.Listen.AdminSocket != NoAdminSocket {
		paths = append(paths, &c.Listen.AdminSocket)
	}
	if c.Consul != nil {
		paths = append(paths, &c.Consul.PidFile)
		for _, t := range []*ConsulTLS{&c.Consul.RPCFiles, &c.Consul.HTTPSFiles} {
			paths = append(paths, &t.CAFile, &t.CertFile, &t.KeyFile)
		}
	}
	if provider, at, err := c.Seal.Source(); err == nil && strings.HasSuffix(provider, "file") {
		paths = append(paths, &at)
		was := at
		defer func() {
			if at != was {
				c.Seal.KEK = provider + ":" + at
			}
		}()
	}
	for _, p := range paths {
		if *p == "" {
			continue
		}
		if err := visit(p); err != nil {
			return err
		}
	}
	err := eachOption(&c.Auth.Token, ",", ",", []string{"pub-key", "priv-key"}, visit)
	for i := 0; i < len(c.Audit.To) && err == nil; i++ {
		err = eachOption(&c.Audit.To[i], "#", "&", []string{"ca", "cert", "key", "token-file"}, visit)
	}
	return err
}

// eachOption calls visit for the values of the named options in text. The options start after the
// first occurrence of begin, have the form NAME=VALUE, and are joined by separator.
func eachOption(text *string, begin, separator string, names []string, visit func(path *string) error) error {
	head, rest, ok := strings.Cut(*text, begin)
	options := strings.Split(rest, separator)
	for i, option := range options {
		if name, value, _ := strings.Cut(option, "="); value != "" && slices.Contains(names, name) {
			if err := visit(&value); err != nil {
				return err
			}
			options[i] = name + "=" + value
		}
	}
	if changed := strings.Join(options, separator); ok && changed != rest {
		*text = head + begin + changed
	}
	return nil
}

// ExpandPaths expands ~ in all paths. It returns a warning for each path in which ~ is kept
// literally.
func (c *Config) ExpandPaths() (warnings []string, err error) {
	err = c.EachPath(func(p *string) error {
		path, warning, err := userfile.Path(*p)
		if err != nil {
			return err
		}
		if *p = path; warning != "" {
			warnings = append(warnings, warning)
		}
		return nil
	})
	return warnings, err
}

// Files returns the absolute paths of the files that c refers to, some of which may be inside the
// data directory.
func (c *Config) Files() (files []string) {
	add := func(path string) {
		if abs, err := filepath.Abs(path); err == nil {
			files = append(files, abs)
		}
	}
	_ = c.EachPath(func(p *string) error {
		if p != &c.DataDir && p != &c.Bootstrap.WALDir {
			add(*p)
		}
		return nil
	})
	if targets, err := c.Audit.Targets(); err == nil { // Validate has checked them
		for _, t := range targets {
			if t.Kind == AuditFile {
				add(t.Address)
			}
		}
	}
	return files
}
