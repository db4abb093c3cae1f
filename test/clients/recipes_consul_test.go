package clients

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// tryTraefik requests a route from etcd keys, and a route from the tags of a service.
func tryTraefik(tr *trial) func(string) {
	tr.run("traefik", "--configfile", tr.write("traefik.yml", tr.blocks[0]+`
global: {checkNewVersion: false, sendAnonymousUsage: false}
entryPoints: {web: {address: "127.0.0.1:8080"}}
`))
	return func(round string) {
		web := tr.registerWeb(round, "traefik.enable=true", "traefik.http.routers.web.rule=Path(`/catalog`)")
		tr.Put("traefik/web/config/http/services/keys/loadbalancer/servers/0/url", web.URL)
		tr.Put("traefik/web/config/http/routers/keys/service", "keys")
		tr.Put("traefik/web/config/http/routers/keys/rule", "Path(`/keys`)")
		tr.expect(round, "GET http://127.0.0.1:8080/keys", "")
		tr.expect(round, "GET http://127.0.0.1:8080/catalog", "")
	}
}

func tryPrometheus(tr *trial) func(string) {
	tr.run("prometheus", "--config.file="+tr.scrapeConfig(), "--web.listen-address=127.0.0.1:9090", "--storage.tsdb.path="+tr.Path("tsdb"))
	return tr.awaitScrape
}

func tryVMAgent(tr *trial) func(string) {
	// vmagent requires a destination for its samples, and buffers them while nothing listens there.
	tr.run("vmagent", "-promscrape.config="+tr.scrapeConfig(), "-promscrape.consulSDCheckInterval=1s", "-httpListenAddr=127.0.0.1:8429",
		"-remoteWrite.url=http://127.0.0.1:8428/api/v1/write", "-remoteWrite.tmpDataPath="+tr.Path("buffer"))
	return tr.awaitScrape
}

func (tr *trial) scrapeConfig() string {
	return tr.write("scrape.yml", tr.blocks[0]+"global: {scrape_interval: 1s}\n")
}

// awaitScrape registers a target, and waits until it is scraped.
func (tr *trial) awaitScrape(round string) {
	web := tr.registerWeb(round)
	tr.eventually("the new target is scraped", func() error {
		if !web.visited.Load() {
			return errors.New("it has received no request")
		}
		return nil
	})
}

// tryConsulTemplate renders a key and a service.
func tryConsulTemplate(tr *trial) func(string) {
	source := tr.write("template", `{{ key "config/web/round" }} {{ range service "web" }}http://{{ .Address }}:{{ .Port }}{{ end }}`)
	tr.run("consul-template", "-config", tr.write("config.hcl", tr.blocks[0]), "-template", source+":"+tr.Path("output"))
	return func(round string) {
		web := tr.registerWeb(round)
		tr.must("PUT /v1/kv/config/web/round", round, nil)
		tr.eventually("the template is rendered", func() error {
			text, _ := os.ReadFile(tr.Path("output")) // missing until the first rendering
			return contains(string(text), round+" "+web.URL)
		})
	}
}

// tryOpenTofu applies a configuration in a new workspace, with state locking.
func tryOpenTofu(tr *trial) func(string) {
	tr.write("main.tf", tr.blocks[0]+`resource "terraform_data" "example" { input = "applied in ${terraform.workspace}" }`)
	return func(round string) {
		for _, line := range []string{"init", "workspace new " + round, "apply -auto-approve", "plan -detailed-exitcode"} {
			cmd := tr.command("tofu", strings.Fields(line)...)
			cmd.Env = append(cmd.Env, "TF_CLI_ARGS=-no-color", "TF_INPUT=0")
			check(tr.t, outcome(testkit.Spawn(tr.t, cmd)))
		}
		check(tr.t, contains(tr.value("tofu/web/state-env:"+round), "applied in "+round))
	}
}

// tryVault writes and reads a secret. The catalog must list Vault as active.
func tryVault(tr *trial) func(string) {
	tr.write("etc/vault/vault.hcl", tr.blocks[0]+`
api_addr      = "http://127.0.0.1:8200"
disable_cache = true
disable_mlock = true
listener "tcp" {
  address     = "127.0.0.1:8200"
  tls_disable = true
}
`)
	tr.run("sh", "-c", "exec env "+tr.blocks[1])
	const api = " http://127.0.0.1:8200/v1/"
	var secrets struct {
		Keys  []string
		Token string `json:"root_token"`
	}
	check(tr.t, json.Unmarshal([]byte(tr.expect("root_token", "PUT"+api+"sys/init", `{"secret_shares": 1, "secret_threshold": 1}`)), &secrets))
	tr.expect(`"sealed":false`, "PUT"+api+"sys/unseal", `{"key": "`+secrets.Keys[0]+`"}`)
	token := []string{"X-Vault-Token", secrets.Token}
	tr.expect("", "POST"+api+"sys/mounts/secret", `{"type": "kv"}`, token...)
	return func(round string) {
		tr.expect("", "PUT"+api+"secret/round", `{"name": "`+round+`"}`, token...)
		tr.expect(round, "GET"+api+"secret/round", "", token...)
		tr.awaitPassing("vault?tag=active")
	}
}

// awaitPassing waits until the catalog has a healthy instance for a query.
func (tr *trial) awaitPassing(query string) {
	tr.eventually("the catalog has a healthy instance of "+query, func() error {
		var found []object
		if err := tr.agent.Call(clustertest.ConsulHTTP, "GET /v1/health/service/"+query+"&passing", nil, &found); err != nil || len(found) > 0 {
			return err
		}
		return errors.New("it has none")
	})
}

// nomadHost confines a Nomad agent to the loopback interface. The excluded fingerprinters would
// query the metadata services of clouds, and the other drivers would look for container engines.
const nomadHost = `
bind_addr            = "127.0.0.1"
disable_update_check = true
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
client {
  network_interface = "lo"
  cpu_total_compute = 1000
  options = {
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce"
    "driver.allowlist"     = "raw_exec"
  }
}
plugin "raw_exec" {
  config {
    enabled    = true
    no_cgroups = true
  }
}
`

// nomadJob has a task that starts only after its template is rendered. Nomad reports the results of
// a script check as heartbeats.
const nomadJob = `job "ROUND" {
  group "main" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "tail"
        args    = ["-f", "/dev/null"]
      }
      template {
        data        = "{{ key \"config/jobs/ROUND\" }}"
        destination = "local/config"
      }
      service {
        name = "ROUND"
        tags = ["job"]
        check {
          type     = "script"
          command  = "true"
          interval = "2s"
          timeout  = "30s"
        }
      }
    }
  }
}
`

// tryNomad runs a job on a client that has found its server in the catalog.
func tryNomad(tr *trial) func(string) {
	tr.write("etc/nomad/nomad.hcl", tr.blocks[0]+nomadHost)
	tr.giveToNobody(tr.Path("etc", "nomad"))
	start := func(name, flags string) {
		check(tr.t, os.Mkdir(tr.Path(name), 0o755))
		tr.giveToNobody(tr.Path(name))
		tr.serve(func() *exec.Cmd {
			cmd := tr.command("sh", "-c", fmt.Sprint("exec env ", strings.TrimSpace(tr.blocks[1]), " -data-dir ", tr.Path(name), " ", flags))
			cmd.Env = append(cmd.Env, "TMPDIR="+tr.Path(name))
			cmd.SysProcAttr.Credential = unprivileged() // as root, Nomad would change the host's control groups
			return cmd
		})
	}
	start("server", "-server -bootstrap-expect 1")
	tr.awaitPassing("nomad?tag=rpc")
	start("client", "-client -config "+tr.write("client.hcl", "ports { http = 5646 }"))
	return func(round string) {
		tr.must("PUT /v1/kv/config/jobs/"+round, round, nil)
		job := tr.write("job.hcl", strings.ReplaceAll(nomadJob, "ROUND", round))
		check(tr.t, outcome(testkit.Spawn(tr.t, tr.command("nomad", "job", "run", "-detach", job))))
		tr.awaitPassing(round + "?tag=job")
	}
}

// tryHAProxy sends a request to a new instance.
func tryHAProxy(tr *trial) func(string) {
	const frontend = "  mode http\nfrontend main\n  bind 127.0.0.1:8080\n  default_backend web\n"
	tr.run("haproxy", "-f", tr.write("haproxy.cfg", haproxyDefaults+frontend+tr.blocks[0]))
	return func(round string) {
		tr.registerWeb(round)
		tr.expect(round, "GET http://127.0.0.1:8080/", "")
	}
}
