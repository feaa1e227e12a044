#: needs sudo
aws
id tidewater || useradd --system --no-create-home tidewater
configure 1
install -d -o tidewater /var/lib/tidewater
chown -R tidewater /etc/tidewater
printf 'bucket-access-key: KEY\nbucket-secret-key: SECRET\n' >>/etc/tidewater/tidewater.yaml
cp "$(command -v tidewater)" /run/ # sudo has a PATH of its own
echo 'Defaults secure_path=/run' >/etc/sudoers.d/docs
