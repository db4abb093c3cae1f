# The tasks of holdfast.yaml that bring one member to the current package and settings.
- name: Install the package
  ansible.builtin.apt: {deb: /var/cache/holdfast.deb}

- name: Find the files that are newer than the process
  ansible.builtin.shell: |
    show() { systemctl show holdfast --timestamp us+utc --value --property "$1"; }
    [ "/proc/$(show MainPID)/exe" -ef /usr/bin/holdfast ] || exec echo /usr/bin/holdfast
    find /etc/holdfast/ -maxdepth 1 \( -name .settings -o -name environment \) -newermt "$(show ExecMainStartTimestamp)"
  register: newer
  changed_when: false
  check_mode: false

- name: Check that a restart is safe
  ansible.builtin.command: holdfast upgrade check --service --wait 1m
  changed_when: false
  when: newer.stdout != '' and member.stdout != 'idle'

- name: Start or restart the service
  ansible.builtin.systemd:
    name: holdfast
    state: "{{ 'restarted' if newer.stdout else 'started' }}"
    enabled: true
    masked: false

- name: Wait until the member is ready
  ansible.builtin.shell: |
    holdfast probe {{ holdfast_probe | default('http://127.0.0.1:2382/readyz') | quote }} || { holdfast status; exit 1; }
  register: ready
  changed_when: false
  until: ready is succeeded
  retries: 100
  delay: 3
