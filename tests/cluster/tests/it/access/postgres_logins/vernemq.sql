-- The table of VerneMQ, filled from `devices`. Its manual uses gen_salt('bf'), which has cost 6.
CREATE TABLE vmq_auth_acl (mountpoint varchar(10) NOT NULL, client_id varchar(128) NOT NULL,
    username varchar(128) NOT NULL, password varchar(128), publish_acl json, subscribe_acl json,
    PRIMARY KEY (mountpoint, client_id, username));
INSERT INTO vmq_auth_acl
    SELECT '', CASE WHEN n % 3 = 0 THEN '*' ELSE client_id END, username,
        crypt(password, CASE WHEN has_default_cost THEN gen_salt('bf') WHEN n % 10 = 3 THEN gen_salt('md5') ELSE gen_salt('bf', 4) END),
        '[{"pattern": "up/%c/#"}]', json_build_array(json_build_object('pattern', 'down/' || n))
    FROM devices;
