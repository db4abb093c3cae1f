package k8sencrypt

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	kjson "sigs.k8s.io/json"
	kyaml "sigs.k8s.io/yaml"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// Parse parses and validates a configuration in YAML or JSON. Parse uses the same libraries as
// kube-apiserver's strict decoder and therefore accepts and interprets files as kube-apiserver
// does. Files that are valid only in YAML 1.2 are accepted with a warning. Errors include the
// location in the file and never include a secret.
func Parse(data []byte) (*Config, error) {
	c, err := ParseStored(data)
	if err != nil {
		return nil, err
	}
	for i, r := range c.file.Resources {
		for j, name := range r.Resources {
			if strings.ToLower(string(name)) != string(name) {
				return nil, fmt.Errorf("invalid encryption configuration: resources[%d].resources[%d]: %q: resource names must be lowercase", i, j, name)
			}
		}
	}
	return c, nil
}

// ParseStored is like Parse, for a configuration from the log. It omits the check that depends on
// Go's version of Unicode, because members of all releases must get the same result.
func ParseStored(data []byte) (*Config, error) {
	data, err := userfile.Text(data)
	if err != nil {
		return nil, fmt.Errorf("invalid encryption configuration: %w", err)
	}
	if len(bytes.TrimSpace(data)) == 0 {
		return nil, errors.New("the encryption configuration is empty")
	}
	c := &Config{}
	if !isJSON(data) { // members parse the canonical form, which is JSON, when applying the log
		docs, err := userfile.ForeignYAML(data)

		// Kubernetes' parser accepts some more files, but does not limit the bytes that aliases add.
		unmeasured := err != nil && len(docs) == 0 && bytes.ContainsRune(data, '&') && bytes.ContainsRune(data, '*')
		if unmeasured || errors.Is(err, userfile.ErrTooLarge) {
			return nil, fmt.Errorf("invalid encryption configuration: %w", err)
		}
		if len(docs) > 1 || len(docs) == 1 && err != nil {
			c.warnings = append(c.warnings, "only the first YAML document is used, as in kube-apiserver; remove the --- and merge the resources lists")
		}
	}
	if !c.readAsKubernetes(data) {
		c.file = configFile{}
		if err := userfile.DecodeYAML(data, &c.file); err != nil {
			return nil, fmt.Errorf("invalid encryption configuration: %w", err)
		}
		c.warnings = append(c.warnings, "kube-apiserver would reject this file: it requires quotes around yes, on and no, does not allow a merged field to appear twice, and parses a file that begins with { as JSON")
	}
	if err := c.check(); err != nil {
		return nil, fmt.Errorf("invalid encryption configuration: %w", err)
	}
	return c, nil
}

// readAsKubernetes parses the file like the strict serializer in k8s.io/apimachinery. A file that
// begins with a brace is parsed as JSON; otherwise, the first YAML 1.1 document is converted to
// JSON. Field names must match exactly and must not be repeated.
func (c *Config) readAsKubernetes(data []byte) bool {
	if !isJSON(data) {
		var err error
		if data, err = kyaml.YAMLToJSONStrict(data); err != nil {
			return false
		}
	}
	strict, err := kjson.UnmarshalStrict(data, &c.file)
	return err == nil && len(strict) == 0
}

func isJSON(data []byte) bool { return bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) }

// Canonical returns the configuration as JSON that Parse accepts. Equivalent files have the same
// canonical form. The result includes the secret keys.
func (c *Config) Canonical() []byte {
	file := c.file
	file.Kind, file.APIVersion = configKind, configVersion
	data, err := json.Marshal(file)
	if err != nil { // marshaling strings and string pointers cannot fail
		return nil
	}
	return escape(data)
}

// escape escapes characters that are allowed in JSON but not in YAML, because members running older
// releases parse the canonical form as YAML.
func escape(text []byte) []byte {
	out := make([]byte, 0, len(text))
	for _, r := range string(text) {
		if r >= 0x7f && r < 0xa0 || r == 0xfeff || r == 0xfffe || r == 0xffff {
			out = fmt.Appendf(out, "\\u%04x", r)
		} else {
			out = utf8.AppendRune(out, r)
		}
	}
	return out
}
