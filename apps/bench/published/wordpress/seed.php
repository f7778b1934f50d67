<?php
// Creates a blog, and saves the administrator's credentials for HTTP basic authentication.
define("WP_INSTALLING", true);
function wp_mail() { return true; }
require "site/wp-load.php";
require "site/wp-admin/includes/upgrade.php";
wp_install("Blog", "ann", "ann@example.com", false);
update_option("users_can_register", 1);
$wp_rewrite->set_permalink_structure("/%postname%/");
flush_rewrite_rules(false);
[$password] = WP_Application_Passwords::create_new_application_password(1, ["name" => "scenario"]);
file_put_contents("token", base64_encode("ann:$password"));
