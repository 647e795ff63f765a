# The five hosts of the inventory, without systemd. The administrator works on m1.

# serve ROLE: lets the user admin log in.
serve() {
    configure "$1"
    rm -f /etc/shadow /etc/sudoers
    printf '%s\n' root:x:0:0::/run/home:/bin/sh sshd:x:101:65534::/run/sshd:/bin/false admin:x:1000:65534::/:/bin/sh >/etc/passwd
    printf '%s:*:1::::::\n' root admin >/etc/shadow
    echo 'admin ALL=NOPASSWD: ALL' >/etc/sudoers
    install -m 644 key.pub /etc/ssh/keys
    # The packages of `prepare` are installed already.
    ln -sf true /usr/bin/apt-get
    mkdir /run/sshd
    /usr/sbin/sshd -f /dev/null -h "$PWD/key" -o AuthorizedKeysFile=/etc/ssh/keys
}

ssh-keygen -q -t ed25519 -N '' -f key
install -D -m 600 key ~/.ssh/id_ed25519
echo "* $(<key.pub)" >~/.ssh/known_hosts
echo '192.0.2.22 w2.example.org' >>/etc/hosts
serve server
for n in 2 3; do
    host m$n 192.0.2.1$n
    on m$n serve server
done
for n in 1 2; do
    host w$n 192.0.2.2$n
    on w$n serve agent
done

# A smaller binary is copied faster.
strip /srv/bin/orlop -o orlop
PATH=$PWD:$PATH

block machines#managing-hosts-over-ssh >machines.yaml
run machines#managing-hosts-over-ssh.2
ready m1 m2 m3 w1 w2
prints w1 kubectl get nodes -l rack=one

# The hosts have this version already. The acceptance part `fleet` upgrades from the previous release.
run upgrading#upgrading
eventually run troubleshooting#troubleshooting FILE=kubeconfig
