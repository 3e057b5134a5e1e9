-- The tables of EMQX 4, filled from `devices`. Its default hash is SHA-256 without a salt.
CREATE TABLE mqtt_user (id serial PRIMARY KEY, username varchar(100) UNIQUE, password varchar(100), salt varchar(40),
    is_superuser boolean);
CREATE TABLE mqtt_acl (id serial PRIMARY KEY, allow integer, ipaddr varchar(60), username varchar(100),
    clientid varchar(100), access integer, topic varchar(100));
CREATE INDEX ON mqtt_acl (ipaddr);
CREATE INDEX ON mqtt_acl (username);
CREATE INDEX ON mqtt_acl (clientid);
INSERT INTO mqtt_user (username, password) SELECT username, encode(digest(password, 'sha256'), 'hex') FROM devices;
INSERT INTO mqtt_acl (allow, username, access, topic) VALUES (0, '$all', 3, '#'), (1, '$all', 2, 'up/%c/#');
INSERT INTO mqtt_acl (allow, clientid, access, topic) SELECT 1, client_id, 1, 'down/' || n FROM devices;
