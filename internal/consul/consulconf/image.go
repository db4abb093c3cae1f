package consulconf

import (
	"cmp"
	"errors"
	"fmt"
	"net"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// The directories that the entry point of Consul's container image passes to an agent.
const (
	ImageConfigDir = "/consul/config"
	imageDataDir   = "/consul/data"
)

// imageFiles reads the configuration directory of Consul's image, and then CONSUL_LOCAL_CONFIG.
func (r *reader) imageFiles(o Options) error {
	if !o.Image {
		return nil
	}
	if err := r.paths([]string{cmp.Or(o.Getenv("CONSUL_CONFIG_DIR"), ImageConfigDir)}, o); err != nil || o.Getenv(localConfig) == "" {
		return err
	}
	data, err := userfile.Text([]byte(o.Getenv(localConfig)))
	if err != nil {
		return fmt.Errorf("%s: %w", localConfig, err)
	}
	return r.file(localConfig, "json", data)
}

// imageFlags applies the flags that Consul's image puts before the user's flags.
func (r *reader) imageFlags(o Options) error {
	if !o.Image {
		return nil
	}
	for _, f := range []struct{ variable, flag, key string }{
		{"CONSUL_BIND_INTERFACE", "bind", "bind_addr"},
		{"CONSUL_CLIENT_INTERFACE", "client", "client_addr"},
	} {
		name := o.Getenv(f.variable)
		if name == "" {
			continue
		}
		address, err := interfaceAddress(name)
		if err == nil {
			err = r.flag(f.flag, f.key, address)
		}
		if err != nil {
			return fmt.Errorf("%s=%s: %w", f.variable, name, err)
		}
	}
	return r.flag("data-dir", "data_dir", cmp.Or(o.Getenv("CONSUL_DATA_DIR"), imageDataDir))
}

// interfaceAddress returns the first IPv4 address of a network interface.
func interfaceAddress(name string) (string, error) {
	device, err := net.InterfaceByName(name)
	if err != nil {
		return "", err
	}
	addresses, err := device.Addrs()
	for _, a := range addresses {
		if network, ok := a.(*net.IPNet); ok && network.IP.To4() != nil {
			return network.IP.String(), nil
		}
	}
	return "", cmp.Or(err, errors.New("the interface has no IPv4 address"))
}
