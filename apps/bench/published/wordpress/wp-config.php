<?php
$database = parse_url(getenv("DATABASE_URL"));
define("DB_HOST", "$database[host]:$database[port]");
define("DB_USER", $database["user"]);
define("DB_PASSWORD", $database["pass"]);
define("DB_NAME", "weaklink");
define("DB_CHARSET", "utf8mb4");
define("WP_SITEURL", "http://blog.example.com");
define("WP_ENVIRONMENT_TYPE", "local");  // Allows application passwords without TLS.
define("DISABLE_WP_CRON", true);
$table_prefix = "wp_";

require_once ABSPATH . "wp-includes/plugin.php";
add_filter("pre_http_request", fn() => new WP_Error("offline"));
add_filter("comment_flood_filter", "__return_false", 99);
add_action("phpmailer_init", function ($mailer) {
    $mailer->isSMTP();
    $mailer->Host = getenv("MAIL_HOST");
    $mailer->Port = getenv("MAIL_PORT");
});
require_once ABSPATH . "wp-settings.php";
