-- The tables of EMQX 5, filled from `devices`. Its default hash is one round of SHA-256.
CREATE TABLE mqtt_user (id serial PRIMARY KEY, username text NOT NULL UNIQUE, password_hash text NOT NULL,
    salt text NOT NULL, is_superuser boolean DEFAULT false, created timestamptz DEFAULT now());
CREATE TABLE mqtt_acl (id serial PRIMARY KEY, username text NOT NULL, permission text NOT NULL, action text NOT NULL,
    topic text NOT NULL, qos smallint, retain smallint);
CREATE INDEX ON mqtt_acl (username);
INSERT INTO mqtt_user (username, password_hash, salt)
    SELECT username, encode(digest(password || md5(username), 'sha256'), 'hex'), md5(username) FROM devices;
INSERT INTO mqtt_acl (username, permission, action, topic)
    SELECT username, 'allow', 'publish', 'up/${clientid}/#' FROM devices
    UNION ALL SELECT username, 'allow', 'subscribe', 'down/' || n FROM devices
    UNION ALL SELECT username, 'deny', 'all', '#' FROM devices;
