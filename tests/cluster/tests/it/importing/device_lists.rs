//! Device lists in the layouts of other products import with one command. The columns follow each product's public
//! documentation, and the rows are invented.

use crate::common::{cli, outcome, parsed};
use crate::rules::api;
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::{Connect, Version};
use rollcall_test_cluster::{Cluster, Options};
use serde_json::{Value, json};

/// Stands in every column of keys, codes and passwords.
const SECRET: &str = "9F3B7C21D4E85A60B1C2D3E4F5A69788";

struct List {
    product: &'static str,
    /// The header and two rows.
    text: &'static str,
    options: &'static [&'static str],
    /// The client id of the second row, and one of its labels.
    expected: [&'static str; 3],
}

const LISTS: [List; 10] = [
    List {
        product: "Azure IoT Central",
        text: "IOTC_DEVICEID,IOTC_DEVICENAME,IOTC_SASKEY_PRIMARY,IOTC_SASKEY_SECONDARY,IOTC_X509THUMBPRINT_PRIMARY,IOTC_X509THUMBPRINT_SECONDARY\r\n\
               pump-1,North pump,SECRET,SECRET,,\r\npump-2,\"Pump, south\",SECRET,SECRET,,\r\n",
        options: &["--id-column=IOTC_DEVICEID", "--skip=#3,#4"],
        expected: ["pump-2", "iotc_devicename", "Pump, south"],
    },
    List {
        product: "Cumulocity",
        text: "ID;CREDENTIALS;TYPE;NAME;ICCID;IDTYPE;PATH;SHELL\n\
               0050c2e10001;SECRET;gateway;Gate 1;+4915100001;;plants/Köln;1\n0050c2e10002;SECRET;gateway;Gate 2;+4915100002;;plants/Köln;0\n",
        options: &["--id-column=ID", "--password-column=CREDENTIALS"],
        expected: ["0050c2e10002", "path", "plants/Köln"],
    },
    List {
        product: "The Things Stack",
        text: "dev_eui;join_eui;frequency_plan_id;lorawan_version;lorawan_phy_version;app_key\n\
               70B3D57ED0041E01;0000000000000000;EU_863_870;MAC_V1_0_4;RP002_V1_0_3;SECRET\n\
               0004030201000E12;0000000000000000;US_902_928_FSB_2;MAC_V1_0_4;RP002_V1_0_3;SECRET\n",
        options: &["--id-column=dev_eui", "--skip=app_key"],
        expected: ["0004030201000E12", "frequency_plan_id", "US_902_928_FSB_2"],
    },
    List {
        product: "ThingsBoard",
        text: "name,type,label,Access token\nBoiler 1,thermostat,Cellar,SECRET\nBoiler 2,thermostat,Roof,SECRET",
        options: &["--id-column=name", "--skip=Access token"],
        expected: ["Boiler 2", "label", "Roof"],
    },
    List {
        product: "Alibaba Cloud IoT Platform",
        text: "\u{feff}ProductKey,DeviceName,DeviceSecret\r\na1Lamp,lamp_01,SECRET\r\na1Lamp,lamp_02,SECRET\r\n",
        options: &["--id-column=DeviceName", "--password-column=DeviceSecret", "--label=ProductKey"],
        expected: ["lamp_02", "productkey", "a1Lamp"],
    },
    List {
        product: "EMQX",
        text: "user_id,password,is_superuser\ntram-1,SECRET,false\ntram-2,SECRET,false\n",
        options: &["--id-column=user_id"],
        expected: ["tram-2", "is_superuser", "false"],
    },
    List {
        product: "PortaOne SIM card inventory",
        text: "Action,IMSI,ICCID,KI,OPC,AMF,Description,HLR,Managed by\n\
               +,001010000000011,89490200000000000117,SECRET,SECRET,8000,Tracker,hlr1,Administrator only\n\
               +,001010000000012,89490200000000000125,SECRET,SECRET,8000,Tracker,hlr1,Administrator only\n",
        options: &["--id-column=ICCID", "--skip=KI,OPC"],
        expected: ["89490200000000000125", "imsi", "001010000000012"],
    },
    List {
        product: "Sim Local",
        text: "operating_company,purchase_order_id,sales_order_id,esim_process,type,iccid,matching_id,smdp_plus_uri\n\
               Example,PO-7,,BATCH,UNPAIRED,8944500000000000011,SECRET,smdp.example.com\n\
               Example,PO-7,,BATCH,UNPAIRED,8944500000000000029,SECRET,smdp.example.com\n",
        options: &["--id-column=iccid", "--skip=matching_id"],
        expected: ["8944500000000000029", "purchase_order_id", "PO-7"],
    },
    List {
        product: "Windows Autopilot",
        text: "Device Serial Number,Windows Product ID,Hardware Hash,Group Tag,Assigned User\r\n\
               KIOSK-0001,,SECRET,Lobby,desk@example.com\r\nKIOSK-0002,,SECRET,Canteen,\r\n",
        options: &["--id-column=Device Serial Number", "--skip=Hardware Hash"],
        expected: ["KIOSK-0002", "group_tag", "Canteen"],
    },
    List {
        product: "Snipe-IT",
        text: "Company,Category,Status,Item Name,Asset Tag,Serial Number,Manufacturer,Model,Username,Notes\n\
               Example,Sensor,Deployed,Door,00041,SN-41,Example,D1,warehouse,\n\
               Example,Sensor,Archived,Window,00042,SN-42,Example,\"W 7\"\"\",warehouse,\"moved\nin May\"\n",
        options: &["--id-column=Asset Tag"],
        expected: ["00042", "status", "Archived"],
    },
];

/// PowerShell, which collects Autopilot's lists, writes UTF-16.
fn file_of(list: &List) -> Vec<u8> {
    let text = list.text.replace("SECRET", SECRET);
    if list.product != "Windows Autopilot" {
        return text.into_bytes();
    }

    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn the_lists_of_ten_products_import_unedited() {
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    let file = tempfile::NamedTempFile::new().unwrap();
    let command = ["devices", "import", file.path().to_str().unwrap(), "--unknown-columns=label"];
    let run = |options: &[&str]| outcome(cli(&cluster, (0, ADMIN), &[&command[..], options].concat()).output());

    for list in &LISTS {
        let List { product, options, expected: [id, label, value], .. } = *list;
        std::fs::write(file.path(), file_of(list)).unwrap();

        if options.iter().any(|option| option.starts_with("--skip")) {
            let (code, output) = run(&options[..1]);
            assert!(code == Some(1) && !output.contains(SECRET), "{product} exposes a secret: {output}");
        }

        let (code, output) = run(options);
        assert!(code == Some(0) && output.contains("2 created"), "{product}: {output}");

        let path = format!("device-identities/{}", id.replace(' ', "%20"));
        let identity = parsed(&api(&cluster, 0, "GET", &path, &Value::Null));
        assert!(
            identity["properties"].as_array().unwrap().contains(&json!({"name": label, "value": value})),
            "{identity}"
        );
        assert!(identity["enabled"] == true && !identity.to_string().contains(SECRET), "{identity}");

        let connect = Connect::new(Version::V5, id).account(Some(id), Some(SECRET));
        match identity["username"].as_str() {
            Some(_) => cluster.connect_as(0, &connect).ping().unwrap(),
            None => cluster.connect(0, id).ping().unwrap(),
        }
    }
}
